import { randomBytes } from 'node:crypto'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import type { CacheClient } from '../../../../src/client/cache-client.ts'
import { resultsOfMset } from '../../../../src/client/operations/mset-results.ts'
import { avro } from '../../../../src/integrations/avro.ts'
import type { TestNode } from '../../../../src/testing/index.ts'
import { openStored } from './stored-cluster.ts'
import { listPendingRecords } from './stored-table.ts'

const MIB = 1024 * 1024
const open = (setup: Parameters<typeof openStored>[0] = {}) =>
  openStored({ ...setup, region: { write: 'behind', ...setup.region } })
const entries = (count: number, value: (i: number) => unknown = (i) => i) =>
  Array.from({ length: count }, (_, i) => [`k${i}`, value(i)] as const)

describe('write-behind', () => {
  it('writes the last value of each key to the database in batches once flushInterval has passed', async () => {
    const { users, store, run, time, cluster } = await open({
      rows: { gone: 1 },
      options: { batchSize: 40 },
      cluster: { nodes: 3 },
    })
    const unflushed = () =>
      cluster.nodes
        .flatMap(({ core }) => core?.metrics() ?? [])
        .flatMap(({ name, samples }) => (name === 'ringcache_region_unflushed_writes' ? samples : []))
        .reduce((sum, { value }) => sum + value, 0)
    await run(users.mset(entries(100, () => 'first')))
    await run(users.mset(entries(100)))
    expect(await run(users.delete('gone'))).toBe(true)
    expect(store.writes).toEqual([])
    expect(unflushed()).toBe(101)
    await time.advance(5100)
    expect(unflushed()).toBe(0)
    expect(store.rows).toEqual(new Map(entries(100)))
    expect(store.writes.map(({ length }) => length)).toEqual([40, 40, 21])
    expect(await run(users.get('k7'))).toBe(7)
    expect(store.loads).toEqual([])
  })

  it('writes a value larger than maxEntryBytes to the database, but does not keep it cached after the flush', async () => {
    const { users, copies, store, run } = await open({ region: { maxEntryBytes: 4096 } })
    const large = randomBytes(6000).toString('base64')
    await run(users.set('k', large))
    expect(await run(users.get('k'))).toBe(large)
    await run(users.flush())
    expect([store.rows.get('k'), await run(copies.get('k'))]).toEqual([large, undefined])
    expect(await run(users.get('k'))).toBe(large)
  })

  it('keeps no batch in memory after it is stored', async () => {
    const { users, store, run, time } = await open()
    const batches: WeakRef<object>[] = []
    store.write = async (rows) => void batches.push(new WeakRef(rows))
    await run(users.mset(entries(10)))
    await time.advance(10_200)
    await new Promise((resolve) => setImmediate(resolve))
    setFlagsFromString('--expose-gc')
    runInNewContext('gc')()
    expect(batches.map((batch) => batch.deref())).toEqual([undefined])
  })

  it('answers reads from an unflushed write even after its cached copy was removed', async () => {
    const { users, copies, store, run } = await open({ rows: { a: 'old', b: 'old' } })
    await run(users.set('a', 'new', { tags: ['t'] }))
    await run(users.delete('b'))
    await run(users.invalidateTags('t'))
    await run(users.clear())
    await run(copies.evict('a'))
    expect(await run(users.mget(['a', 'b']))).toEqual(['new', undefined])
    expect(await run(users.getEntry('a'))).toMatchObject({ value: 'new', tags: ['pending'] })
    expect(await run(copies.getOrSet('b', () => 'loaded'))).toBeUndefined()
    expect(store.loads).toEqual([])
    await run(users.flush())
    expect(store.rows).toEqual(new Map([['a', 'new']]))
  })

  it('flushes pending writes from another process after both the writing process and a node have died', async () => {
    const { users, store, run, cluster, time } = await open({ cluster: { nodes: 3 } })
    const writer = await cluster.connect({}, 'writer')
    await run(writer.region('users', { store }).mset(entries(50)))
    cluster.clientHost('writer').crash()
    cluster.killNode(cluster.nodes[0] as TestNode)
    await time.advance(15_000)
    expect(store.rows).toEqual(new Map(entries(50)))
    expect(await run(listPendingRecords(users, 'pending'))).toEqual([])
  })

  it('flushes only once per interval, however many client processes there are', async () => {
    const { users, store, run, time, connect } = await open({ options: { flushInterval: '1s' } })
    for (let i = 0; i < 4; i++) {
      await time.advance(200)
      ;(await connect()).region('users', { store, flushInterval: '1s' })
    }
    for (let i = 0; i < 100; i++) {
      await run(users.set('busy', i))
      await time.advance(100)
    }
    expect(store.writes.length).toBeGreaterThanOrEqual(9)
    expect(store.writes.length).toBeLessThanOrEqual(12)
  })

  it('flushes pending writes when the client closes', async () => {
    const { users, store, run, cache } = await open()
    await run(users.set('a', 1))
    await run(cache.close())
    expect(store.rows.get('a')).toBe(1)
    await expect(users.set('a', 2)).rejects.toMatchObject({ code: 'CLOSED' })
  })

  it('preserves a value of several MiB through a refused database write and a failover', async () => {
    const { users, copies, store, run, failure, cluster } = await open({ cluster: { nodes: 3 } })
    const value = randomBytes(2 * MIB)
    await run(users.set('large', value))
    expect(await run(users.getEntry('large'))).toMatchObject({ value, tags: [] })
    store.refuses = () => true
    await failure(users.flush())
    await run(copies.evict('large'))
    await cluster.time.advance(500)
    const { partitions, nodes } = cluster.nodes[0]?.core?.control.topology ?? expect.fail()
    const partition = cluster.nodes[0]?.core?.dataPlane?.replicator.locate(1, Buffer.from('large'), 0, 5) ?? 0
    const primary = nodes[partitions[partition]?.primary ?? 0]?.nodeId
    cluster.killNode(cluster.nodes.find(({ nodeId }) => nodeId === primary) as TestNode)
    expect(await run(users.get('large'))).toEqual(value)
    store.refuses = () => false
    const inspector = (copies as CacheClient).pendingWrites
    expect(await run(inspector.change('retry', await run(listPendingRecords(users, 'failed'))))).toBe(1)
    await run(users.flush())
    expect(store.rows.get('large')).toEqual(value)
  })

  it('flushes all pending writes of a partition, even if listing them takes several pages', async () => {
    const { users, store, run } = await open()
    await run(users.mset(entries(400).map(([key]) => [`{one}${key}`, randomBytes(1000)] as const)))
    await run(users.flush())
    expect(store.writes.flat()).toHaveLength(400)
    expect(store.rows.size).toBe(400)
  })

  it('accepts writes up to maxPendingBytes during a database outage, and flushes them when the database is back', async () => {
    const { users, store, run, time, errors, failure } = await open({
      region: { maxPendingBytes: 64 * 1024 },
    })
    store.isDown = true
    const outcomes = await run(resultsOfMset(users.mset(entries(200, () => randomBytes(1000)))))
    const accepted = [...outcomes].flatMap(([key, outcome]) => (outcome instanceof Error ? [] : [key]))
    expect(accepted.length).toBeGreaterThan(50)
    expect(accepted.length).toBeLessThan(70)
    expect(await failure(users.set('more', randomBytes(1000)))).toMatchObject({
      message: expect.stringContaining('maxPendingBytes'),
    })
    await run(users.set(accepted[0] as string, 'smaller'))
    expect(await failure(users.flush())).toMatchObject({ code: 'STORAGE_FAILED' })
    expect(errors[0]).toMatchObject({ region: 'users', error: { cause: { message: 'connection refused' } } })
    store.isDown = false
    await time.advance(5000)
    expect([...store.rows.keys()].sort()).toEqual(accepted.sort())
  })

  it('flushes early when the pending writes approach maxPendingBytes', async () => {
    const { users, run } = await open({
      region: { maxPendingBytes: 64 * 1024 },
      options: { flushInterval: '1h' },
    })
    for (const [key] of entries(300)) await run(users.set(key, randomBytes(1000)))
    expect((await run(listPendingRecords(users, 'pending'))).length).toBeLessThan(70)
  })

  it.for(['own', 'other'])(
    'starts the next flush early if maxPendingBytes is reached during a flush (writer: %s process)',
    async (whose) => {
      const { users, store, run, time, connect } = await open({
        region: { maxPendingBytes: 64 * 1024 },
        options: { flushInterval: '10s' },
      })
      const writer =
        whose === 'own' ? users : (await connect()).region('users', { store, flushInterval: '1h' })
      await run(writer.set('first', 1))
      const release = store.hold('beforeWrite')
      await time.advance(10_100)
      await run(
        resultsOfMset(
          writer.mset(
            entries(100, () => randomBytes(1000)),
            { timeout: 200 },
          ),
        ),
      )
      release()
      await time.advance(500)
      expect(store.rows.size).toBeGreaterThan(50)
    },
  )

  it('marks the rows that the database refuses as failed, and stores the other rows', async () => {
    const { users, copies, store, run, errors, failure } = await open({ rows: { k3: 'old' } })
    store.refuses = ({ value }) => value === 3 || value === 17
    await run(users.mset(entries(40)))
    expect(await failure(users.flush())).toMatchObject({
      message: expect.stringMatching(/refused the row "k(3|17)" \(a constraint is violated\)/),
    })
    expect(store.rows.size).toBe(39)
    expect(errors.flatMap(({ keys }) => keys).sort()).toEqual(['k17', 'k3'])
    expect(await run(users.get('k3'))).toBe(3)
    await run(users.set('k17', 'mended'))
    const failed = await run(listPendingRecords(users, 'failed'))
    expect(failed).toMatchObject([{ key: 'k3', reason: 'a constraint is violated' }])
    expect(await run((copies as CacheClient).pendingWrites.change('drop', failed))).toBe(1)
    await run(users.flush())
    expect(await run(users.mget(['k3', 'k17']))).toEqual(['old', 'mended'])
  })

  it('stores the correction of a refused row, even if the correction arrives during a flush', async () => {
    const { users, store, run, failure, cluster, time } = await open()
    const other = (await cluster.connect({}, 'other')).region('users', { store })
    store.refuses = ({ value }) => value === 'refused'
    await run(users.set('k', 'refused'))
    expect(await failure(users.flush())).toMatchObject({ key: 'k' })
    // Delay the nodes' answers to the flush's first request, so that the answers are outdated by the time they arrive.
    const release = cluster.network.hold(({ to }) => to === 'app')
    const flushed = users.flush()
    await time.advance(50)
    await run(other.set('k', 'mended'))
    expect(store.rows.size).toBe(0)
    release()
    await run(flushed)
    expect(store.rows.size).toBe(1)
  })

  it('loses no pending write when the memory of the nodes is full', async () => {
    const { users, cache, store, run } = await open({
      options: { flushInterval: '1h' },
      cluster: { node: { memoryLimitBytes: 16 * MIB, backlogBytes: MIB } },
    })
    const written = entries(300, () => randomBytes(2000))
    await run(users.mset(written))
    for (const [key] of entries(600)) await run(cache.set(key, randomBytes(40_000)))
    await run(users.mset(entries(50).map(([key]) => [`late${key}`, 1] as const)))
    expect((await run(cache.stats())).evictions).toBeGreaterThan(100)
    expect(store.writes).toEqual([])
    await run(users.flush())
    expect(store.rows.size).toBe(350)
    for (const [key, value] of written) expect(store.rows.get(key)).toEqual(value)
  })

  it('supports version conditions, but rejects cache-only operations such as touch and increment', async () => {
    const { users, copies, run, failure } = await open({ rows: { a: 1 } })
    const { version } = (await run(users.getEntry('a'))) ?? expect.fail()
    const first = await run(users.set('a', 2, { when: { version } }))
    expect(await run(users.set('a', 3, { when: { version } }))).toMatchObject({
      ok: false,
      current: { value: 2 },
    })
    expect(await run(users.delete('a', { when: { version } }))).toBe(false)
    await run(copies.evict('a'))
    const when = { version: first.ok ? first.version : expect.fail() }
    expect(await run(users.set('a', 4, { when }))).toMatchObject({ ok: true })
    for (const refused of [
      () => users.set('b', 1, { when: 'absent' }),
      () => users.set('b', undefined),
      () => users.increment('n'),
      () => users.touch('a'),
      () => users.expire('a', 'never'),
      () => users.getAndDelete('a'),
      () => users.atomic().set('a', 1).execute(),
      () => copies.set('a', 1),
      () => copies.set('a', 1, { grace: '1s' }),
    ])
      expect(await failure(refused()), String(refused)).toMatchObject({ code: 'INVALID_ARGUMENT' })
  })

  it("gives every cached copy an expiry time, even with ttl: 'never'", async () => {
    const { users, copies, run } = await open()
    await run(users.set('a', 1, { ttl: 'never' }))
    await run(copies.getOrSet('b', () => 1, { ttl: 'never' }))
    for (const key of ['a', 'b']) expect(await run(users.ttl(key))).toBeCloseTo(3_600_000, -3)
  })

  it('works together with encryption, a keyPrefix and near caches', async () => {
    const connect = {
      keyPrefix: 'shop:',
      nearCache: true,
      encryption: { keys: [{ id: 'k1', key: randomBytes(32) }] },
    }
    const { users, store, run, time, connect: connectOther } = await open({ connect })
    const reader = (await connectOther(connect)).region('users', { store })
    await run(users.set('a', 'first secret'))
    expect(await run(reader.get('a'))).toBe('first secret')
    expect(reader.peek('a')).toBe('first secret')
    await run(users.set('a', 'second secret'))
    await time.advance(50)
    expect(await run(reader.get('a'))).toBe('second secret')
    const [record] = await run(listPendingRecords(users, 'pending'))
    expect(Buffer.from(record?.value?.bytes ?? expect.fail()).includes('secret')).toBe(false)
    await run(reader.flush())
    expect(store.rows).toEqual(new Map([['a', 'second secret']]))
  })

  it('fails the read of an unflushed value that does not match the schema, but still flushes the value', async () => {
    const { cache, users, store, run, failure } = await open({ rows: { a: 1 } })
    const typed = cache.region('users', { store, schema: z.number() })
    await run(users.set('a', 'one'))
    expect(await failure(typed.get('a'))).toMatchObject({ code: 'SERIALIZATION' })
    await run(typed.flush())
    expect(store.rows.get('a')).toBe('one')
  })

  it('stores all fields of a value, even fields that the Avro schema of the flushing process lacks', async () => {
    const { store, run, connect } = await open()
    const name = { name: 'name', type: 'string' }
    const first = { type: 'record', name: 'User', fields: [name] }
    const second = { ...first, fields: [name, { name: 'email', type: 'string', default: '' }] }
    const serializer = avro(first, { alsoReads: [second] })
    const writer = (await connect()).region('users', { store, serializer: avro(second) })
    for (const [key, older] of Object.entries({
      ofRegion: (await connect()).region('users', { store, serializer }),
      ofClient: (await connect({ serializer })).region('users', { store }),
    })) {
      await run(writer.set(key, { name: 'Ada', email: 'ada@example.com' }))
      await run(older.flush())
      expect(store.rows.get(key)).toEqual({ name: 'Ada', email: 'ada@example.com' })
    }
  })

  it('rejects a second handle for the region with a different version or serializer', async () => {
    const { cache, store } = await open()
    for (const options of [{ version: 'v2' }, { serializer: 'json' }] as const)
      expect(() => cache.region('users', { store, ...options })).toThrow('another version or serializer')
  })

  it('leaves an encrypted write pending until a process with the decryption key flushes it', async () => {
    const { users, store, run, failure, connect } = await open()
    const other = await connect({ encryption: { keys: [{ id: 'k1', key: randomBytes(32) }] } })
    const encrypted = other.region('users', { store })
    await run(encrypted.set('a', 1))
    await run(users.set('b', 2))
    expect(await failure(users.flush())).toMatchObject({ code: 'SERIALIZATION' })
    expect([...store.rows.keys()]).toEqual(['b'])
    await run(encrypted.flush())
    expect(store.rows.get('a')).toBe(1)
  })

  it('refuses to flush a pending write restored from a snapshot if the database has no row versions', async () => {
    const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
    const { cache, store, run, cluster, time, failure } = await open({
      region: { name: 'carts' },
      cluster: { nodes: 3, node: { snapshots, onMajorityLoss: 'serve' } },
    })
    const carts = cache.region('carts', { store: store.withoutStamps, flushInterval: '1h' })
    await run(carts.set('a', 'in the snapshot'))
    await time.advance(4000)
    await run(carts.set('a', 'in the row'))
    await run(carts.flush())
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.waitFor(() => cluster.isServing(), 60_000)
    await time.advance(2000)
    expect(await failure(carts.flush())).toMatchObject({ message: expect.stringContaining('before a loss') })
    expect(store.rows.get('a')).toBe('in the row')
  })
})
