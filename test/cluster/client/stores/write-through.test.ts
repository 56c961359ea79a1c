import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { openStored } from './stored-cluster.ts'

const open = (setup: Parameters<typeof openStored>[0] = {}) =>
  openStored({ ...setup, region: { write: 'through' } })

describe('write-through', () => {
  it('updates both the database row and the cached copy before a call resolves', async () => {
    const { users, copies, store, run } = await open({ rows: { gone: 1 } })
    const value = { name: 'Ada' }
    const writing = users.set('a', value, { ttl: '1m', tags: ['t'] })
    value.name = 'changed'
    const version = await run(writing)
    expect(await run(users.mdelete(['gone']))).toBe(1)
    expect(store.rows).toEqual(new Map([['a', { name: 'Ada' }]]))
    expect(await run(copies.getEntry('a'))).toMatchObject({ value: { name: 'Ada' }, version, tags: ['t'] })
    expect(await run(copies.ttl('a'))).toBeCloseTo(60_000, -3)
    expect(await run(users.set('a', 2, { when: { version } }))).toMatchObject({ ok: true })
    expect(await run(users.set('a', 3, { when: { version } }))).toMatchObject({ ok: false })
    expect(store.rows.get('a')).toBe(2)
  })

  it('does not show a new value to readers until the database has stored it', async () => {
    const { users, store, run, time, connect } = await open({ rows: { a: 'old' } })
    const others = (await connect()).region('users', { store })
    const release = store.hold('beforeWrite')
    const writing = users.set('a', 'new')
    await time.advance(100)
    const own = users.get('a')
    expect(await run(others.get('a'))).toBe('old')
    release()
    await run(writing)
    expect([await run(own), await run(others.get('a'))]).toEqual(['new', 'new'])
  })

  it('batches the writes of different keys into shared queries, and serializes the writes of one key', async () => {
    const { users, store, run } = await open()
    await run(Promise.all(Array.from({ length: 200 }, (_, i) => users.set(`k${i}`, i))))
    expect(store.writes.length).toBeLessThan(20)
    await run(Promise.all(Array.from({ length: 20 }, (_, i) => users.set('one', i))))
    expect(await run(users.get('one'))).toBe(store.rows.get('one'))
    expect(store.loads).toEqual([])
  })

  it('keeps the order of the writes to a key, even if one write is aborted', async () => {
    const { users, store, run, time, failure } = await open()
    const release = store.hold('beforeWrite')
    const caller = new AbortController()
    const first = users.set('a', 0)
    const aborted = users.set('a', 'aborted', { signal: caller.signal })
    const batch = users.batch()
    for (let n = 1; n < 8; n++) batch.set('a', n)
    const rest = batch.delete('a').execute()
    await time.advance(100)
    caller.abort()
    expect(await failure(aborted)).toMatchObject({ code: 'ABORTED' })
    await time.advance(100)
    release()
    await run(Promise.all([first, rest]))
    expect(store.writes.flat().map(({ value }) => value)).toEqual([0, 1, 2, 3, 4, 5, 6, 7, undefined])
  })

  it('writes large values to the database, and returns the stored value on the next read', async () => {
    const { users, store, run } = await open()
    const [first, second] = [randomBytes(1_500_000), randomBytes(1_500_000)]
    await run(Promise.all([users.set('large', first), users.set('large', second)]))
    expect(store.writes.flat().map(({ value }) => value)).toEqual(expect.arrayContaining([first, second]))
    expect(await run(users.get('large'))).toEqual(store.rows.get('large'))
  })

  it('fails the call and keeps the old value if the database refuses the row', async () => {
    const { users, store, run, failure } = await open({ rows: { a: 'old' } })
    store.refuses = ({ value }) => value === 'bad'
    const good = users.set('b', 'good')
    expect(await failure(users.set('a', 'bad'))).toMatchObject({
      code: 'INVALID_ARGUMENT',
      outcome: 'none',
      message: 'the store refused the row "a": a constraint is violated',
    })
    await run(good)
    expect(await run(users.mget(['a', 'b']))).toEqual(['old', 'good'])
  })

  it('reports OUTCOME_UNKNOWN while the database is down, and completes the write when the database is back', async () => {
    const { users, store, run, failure, time } = await open()
    await run(users.set('a', 1))
    store.isDown = true
    expect(await failure(users.set('a', 2))).toMatchObject({
      code: 'OUTCOME_UNKNOWN',
      key: 'a',
      operation: 'set',
    })
    expect(await failure(users.set('a', 3))).toMatchObject({ code: 'TIMEOUT', outcome: 'none' })
    store.isDown = false
    await time.advance(6000)
    expect(store.rows.get('a')).toBe(2)
    expect(await run(users.get('a'))).toBe(2)
  })

  it('lets the next writer of a key complete the write of a crashed process', async () => {
    const { users, store, run, cluster, time } = await open({
      options: { flushInterval: '1h' },
      cluster: { nodes: 3 },
    })
    store.hold('beforeWrite')
    void (await cluster.connect({}, 'writer')).region('users', { store }).set('a', 'first')
    await time.advance(100)
    cluster.clientHost('writer').crash()
    await run(users.set('a', 'second'))
    expect(store.writes.flat().map(({ value }) => value)).toEqual(['first', 'first', 'second'])
  })

  it('reads from the store while the cluster is down, and fails writes without touching the store', async () => {
    const { users, store, run, failure, cluster } = await open({ rows: { a: 1 } })
    for (const node of cluster.nodes) cluster.killNode(node)
    expect(await run(users.get('a'))).toBe(1)
    await failure(users.set('a', 2))
    expect(store.writes).toEqual([])
  })
})
