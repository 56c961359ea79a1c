import { randomBytes } from 'node:crypto'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { z } from 'zod'
import { resultsOfMset } from '../../../../src/client/operations/mset-results.ts'
import type { Row } from '../../../../src/client/stores/local-times.ts'
import { PendingRecords } from '../../../../src/client/stores/pending-records.ts'
import { sleep } from '../../../../src/kernel/timing/sleep.ts'
import { ADA, openTable, type StoredTable } from './stored-table.ts'

const GUEST = { name: null, city: null, role: 'guest' }
const encryption = { keys: [{ id: 'k1', key: randomBytes(32) }] }

/** Flushes the region, and expects both the table and a cache read to return `row`. */
async function expectRow({ users, table, run }: StoredTable, row: Row, key = 'a'): Promise<void> {
  await run(users.flush())
  expect([table.rows.get(key), await run(users.get(key))]).toEqual([row, row])
}

describe.each(['behind', 'through'] as const)('a region with write-%s to a database table', (mode) => {
  it('merges the partial writes of two processes, and reads return the merged row at once', async () => {
    const own = await openTable(mode)
    const { users, run } = own
    const other = await own.other()
    await run(Promise.all([users.set('a', { name: 'Eve' }), other.set('a', { city: 'Rome' })]))
    const sum = { name: 'Eve', city: 'Rome', role: 'admin' }
    expect(await run(users.mget(['a']))).toEqual([sum])
    expect(await run(other.getEntry('a'))).toMatchObject({ value: sum })
    await expectRow(own, sum)
  })

  it('applies writes to a key in call order, even if they are not awaited or are in the same mset', async () => {
    const own = await openTable(mode)
    const { users, run } = own
    const calls = [users.set('a', { name: 1 }), users.delete('a'), users.set('a', { city: 2 })]
    await run(Promise.all([...calls, users.set('a', { role: 3 }), users.set('a', { city: 4 })]))
    expect(await run(users.get('a'))).toEqual({ city: 4, role: 3, ...(mode === 'through' && { name: null }) })
    await run(
      users.mset([
        ['a', { role: 5, city: 5 }],
        ['a', { role: 6 }],
      ]),
    )
    await expectRow(own, { name: null, city: 5, role: 6 })
  })

  it('reports a key as failed if an mset writes it twice and only the second write succeeds', async () => {
    const { users, run } = await openTable(mode)
    const outcomes = await run(
      resultsOfMset(
        users.mset([
          ['a', { name: 'Eve' }, { ttl: -5 }],
          ['a', { city: 'Rome' }],
        ]),
      ),
    )
    expect(outcomes.get('a')).toMatchObject({ code: 'INVALID_ARGUMENT' })
  })

  it('returns column defaults and the changes made by a trigger, also through near caches', async () => {
    const own = await openTable(mode, { connect: { nearCache: true } })
    const { users, table, run, time } = own
    const reader = await own.other()
    table.trigger = (row) => ({ ...row, name: String(row['name']).toUpperCase() })
    await run(users.mset({ a: ADA, b: { name: 'Bob' } }))
    await run(reader.mget(['a', 'b']))
    await run(users.flush())
    await time.advance(50)
    table.loads.length = 0
    const rows = [
      { ...ADA, name: 'ADA' },
      { ...GUEST, name: 'BOB' },
    ]
    expect([await run(reader.mget(['a', 'b'])), await run(users.mget(['a', 'b']))]).toEqual([rows, rows])
    expect(table.loads.flat().length).toBe(mode === 'through' ? 0 : 2)
  })

  it('keeps the cached copy after a write, unless the stored row cannot be read back from the database', async () => {
    const { users, copies, table, run } = await openTable(mode)
    await run(users.set('a', ADA).then(() => users.flush()))
    expect(await run(copies.get('a'))).toEqual(ADA)
    table.unreadable.add('a')
    await run(users.set('a', ADA).then(() => users.flush()))
    expect(await run(copies.get('a'))).toBeUndefined()
  })

  it('merges partial writes with large values', async () => {
    const own = await openTable(mode)
    const [name, city] = [100_000, 200_000].map((bytes) => randomBytes(bytes).toString('base64'))
    await own.run(own.users.delete('a'))
    for (const value of [{ name }, { city }, { name: 'Eve' }]) await own.run(own.users.set('a', value))
    await expectRow(own, { name: 'Eve', city, role: 'guest' })
  })

  it('keeps the cached copy encrypted after partial writes are merged', async () => {
    const own = await openTable(mode, { connect: { encryption } })
    const { users, run } = own
    await run(users.set('a', { name: 'secret' }))
    await run(users.set('a', { city: 'Rome' }, mode === 'behind' ? { encryption: false } : {}))
    const withoutKey = (await own.connect()).region('users')
    expect(await run(withoutKey.has('a'))).toBe(true)
    expect(await run(withoutKey.get('a').catch(() => undefined))).toBeUndefined()
    await expectRow(own, { name: 'secret', city: 'Rome', role: 'admin' })
  })

  it('merges partial writes from clients that use different versions of the value format', async () => {
    const own = await openTable(mode, { options: { version: 'v2' } })
    const older = await own.other({ version: 'v1' })
    await own.run(own.users.set('a', { name: 'Eve' }))
    await own.run(older.set('a', { city: 'Rome' }))
    const sum = { name: 'Eve', city: 'Rome', role: 'admin' }
    expect([await own.run(own.users.get('a')), await own.run(older.get('a'))]).toEqual([sum, sum])
    await expectRow(own, sum)
  })

  it('supports version conditions, and returns the whole row if a condition fails', async () => {
    const own = await openTable(mode)
    const { users, run } = own
    await run(users.set('a', { name: 'Eve' }))
    const { version } = (await run(users.getEntry('a'))) ?? expect.fail()
    expect(await run(users.set('a', { city: 'Rome' }, { when: { version } }))).toMatchObject({ ok: true })
    const value = { name: 'Eve', city: 'Rome', role: 'admin' }
    expect(await run(users.set('a', { role: 'x' }, { when: { version } }))).toMatchObject({
      ok: false,
      current: { value },
    })
    expect(await run(users.delete('a', { when: { version } }))).toBe(false)
    await expectRow(own, value)
  })

  it('treats keys that name the same row ("a" and "A") as one entry, and rejects keys the table cannot hold', async () => {
    const own = await openTable(mode)
    const { users, run, failure } = own
    await run(users.get('a'))
    await run(users.set('A', { name: 'Eve' }))
    expect(await failure(users.set('a b', ADA))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    await expectRow(own, { ...ADA, name: 'Eve' })
  })

  it('completes writes before closing, even if the client is still fetching the column definitions', async () => {
    const { users, cache, table, run, time } = await openTable(mode)
    table.beforeDescribe = () => sleep(time, 500)
    await run(
      Promise.all([
        users.set('a', { name: 'Eve' }),
        users.set('a', { city: 'Rome' }),
        cache.close({ drain: true }),
      ]),
    )
    expect(table.rows.get('a')).toEqual({ name: 'Eve', city: 'Rome', role: 'admin' })
  })

  it('keeps the calendar day of a Date in a local-time column when the reader is in another time zone', async () => {
    const own = await openTable(mode)
    onTestFinished(() => void vi.unstubAllEnvs())
    own.table.local = ['name']
    vi.stubEnv('TZ', 'Asia/Tokyo')
    await own.run(own.users.set('a', { ...ADA, name: new Date(1990, 4, 17) }))
    vi.stubEnv('TZ', 'America/Los_Angeles')
    expect(await own.run(own.users.get('a'))).toStrictEqual({ ...ADA, name: new Date(1990, 4, 17) })
  })

  it('fails only the read of an unreadable row, and not concurrent reads of other rows', async () => {
    const { users, table, run } = await openTable(mode)
    table.unreadable.add('bad')
    const ends = await run(Promise.allSettled(['a', 'bad', 'none'].map((key) => users.get(key))))
    expect(ends).toMatchObject([{ value: ADA }, { reason: { code: 'SERIALIZATION' } }, { value: undefined }])
  })
})

describe('unflushed write-behind writes to a database table', () => {
  it('a new write needs only one request if it sets the same fields as the unflushed write', async () => {
    const { users, run, requests } = await openTable('behind')
    await run(users.set('a', { name: 1, city: 1 }))
    requests.length = 0
    await run(users.set('a', { city: 2, name: 2 }))
    expect(requests.length).toBe(1)
  })

  it('a read sees the unflushed writes of its own process', async () => {
    const { users, run } = await openTable('behind')
    const results = await run(
      users.batch().set('a', { name: 'Eve' }).set('a', { city: 'Rome' }).get('a').execute(),
    )
    expect(results[2]).toEqual({ ok: true, value: { name: 'Eve', city: 'Rome', role: 'admin' } })
  })

  it('close() also flushes a write that is still queued behind an earlier write', async () => {
    const { users, cache, table, run, time } = await openTable('behind')
    table.createsRows = false
    await run(users.has('b'))
    table.afterLoad = () => sleep(time, 100)
    const writes = [{ name: 'Eve' }, { city: 'Rome' }].map((value) => users.set('a', value))
    await run(Promise.all([...writes, cache.close()]))
    expect(table.rows.get('a')).toEqual({ name: 'Eve', city: 'Rome', role: 'admin' })
  })

  it('a near cache does not mistake a partial write for the whole row', async () => {
    const { users, run, time } = await openTable('behind', { connect: { nearCache: true } })
    await run(users.get('a').then(() => users.get('a')))
    expect(users.peek('a')).toEqual(ADA)
    await run(users.set('a', { name: 'Eve' }))
    await time.advance(50)
    await run(users.getOrSet('a', () => ADA))
    expect(await run(users.get('a'))).toEqual({ ...ADA, name: 'Eve' })
    expect(users.peek('a')).not.toEqual({ name: 'Eve' })
  })

  it('a partial write gets no schema defaults for its omitted fields, even while the database is down', async () => {
    const schema = z.object({
      name: z.string(),
      city: z.string().default(''),
      role: z.string().default('guest'),
    })
    const { users, cache, table, run, failure } = await openTable('behind')
    const typed = cache.region('users', { store: table, schema })
    await run(users.set('a', { name: 'Eve' }))
    expect(await run(typed.get('a'))).toEqual({ ...ADA, name: 'Eve' })
    table.isDown = true
    expect(await failure(typed.get('a'))).toMatchObject({ code: 'STORAGE_FAILED' })
  })

  it('partial writes are merged even if the client has never reached the database', async () => {
    const own = await openTable('behind')
    const { users, table, run, time } = own
    table.isDown = true
    for (const value of [{ name: 'Eve' }, { city: 'Rome' }]) await run(users.set('a', value))
    table.isDown = false
    await time.advance(1100)
    for (const role of [1, 2]) await run(users.set('a', { role }))
    await expectRow(own, { name: 'Eve', city: 'Rome', role: 2 })
  })

  it('the fields of a deleted row do not reappear, even if an earlier flush finishes late', async () => {
    const own = await openTable('behind')
    const { users, table, run, time } = own
    const other = await own.other()
    await run(users.delete('a').then(() => users.set('a', { name: 'Eve' })))
    const release = table.hold('beforeWrite')
    const slow = other.flush()
    await time.advance(50)
    await run(users.set('a', { city: 'Rome' }).then(() => users.flush()))
    release()
    await run(slow)
    await expectRow(own, { name: 'Eve', city: 'Rome', role: 'guest' })
  })

  it('a flush does not delete the row if the format migration of the written value returns undefined', async () => {
    const own = await openTable('behind', { options: { version: 'v2', migrate: { v1: () => undefined } } })
    const older = await own.other({ version: 'v1', migrate: {} })
    await own.run(older.set('a', { name: 'Eve' }))
    await own.run(own.users.flush().catch(() => {}))
    await own.run(older.flush())
    expect(own.table.rows.get('a')).toEqual({ ...ADA, name: 'Eve' })
  })

  it('a write to a new key fails at once if only the database may create keys', async () => {
    const own = await openTable('behind')
    own.table.createsRows = false
    expect(await own.failure(own.users.set('b', ADA))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    await own.run(own.users.set('a', { name: 'Eve' }))
    await expectRow(own, { ...ADA, name: 'Eve' })
  })

  it.each(['after', 'during'])(
    'a write %s a cluster restart first flushes the write that was restored from a snapshot',
    async (when) => {
      const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
      const node = { snapshots, onMajorityLoss: 'serve', partitionCount: 1 } as const
      const own = await openTable('behind', { options: { flushInterval: '1h' }, cluster: { nodes: 3, node } })
      const { users, cluster, run, time } = own
      await run(users.set('a', { name: 'in the snapshot' }))
      await time.advance(4000)
      const write = () => users.set('a', { city: 'Rome' }, { timeout: '30s' })
      // Suspend the new write after it has learned that the key has an unflushed write. The client then reads that
      // unflushed write only after all nodes have restarted.
      const read = vi.spyOn(PendingRecords.prototype, 'read')
      onTestFinished(() => read.mockRestore())
      let resume = () => {}
      read.mockImplementationOnce(async function (this: PendingRecords, ...all) {
        await new Promise<void>((resolve) => {
          resume = resolve
        })
        return this.read(...all)
      })
      const begun = when === 'during' ? write() : undefined
      if (begun === undefined) read.mockRestore()
      await time.advance(10)
      for (const one of cluster.nodes) cluster.killNode(one)
      for (const one of cluster.nodes) cluster.startNode(one)
      await cluster.waitFor(() => cluster.isServing(), 60_000)
      await time.advance(2000)
      expect(await own.records('pending')).toHaveLength(1)
      resume()
      await run(begun ?? write())
      await expectRow(own, { ...ADA, name: 'in the snapshot', city: 'Rome' })
    },
  )

  it('a write that a crash has restored does not overwrite a later one that reached the table', async () => {
    const snapshots = { intervalMs: 3_600_000, onStop: true, keepFulls: 1, bytesPerSecond: 0 }
    const node = { snapshots, partitionCount: 1 }
    const own = await openTable('behind', { options: { flushInterval: '1h' }, cluster: { nodes: 1, node } })
    const { users, cluster, run } = own
    const [only = expect.fail()] = cluster.nodes
    await run(users.set('a', { name: 'in the snapshot' }))
    await run(Promise.resolve(only.core?.snapshots?.save()))
    await run(users.set('a', { name: 'flushed' }))
    await run(users.flush())
    cluster.killNode(only)
    cluster.startNode(only)
    await cluster.waitFor(() => cluster.isServing(), 60_000)
    await own.time.advance(2000)
    expect(await own.records('pending')).toHaveLength(1)
    await run(users.set('a', { city: 'Rome' }, { timeout: '30s' }))
    await expectRow(own, { ...ADA, name: 'flushed', city: 'Rome' })
  })
})
