import { describe, expect, it } from 'vitest'
import { PORTION_MAX } from '../../../src/client/calls/portions.ts'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'

const open = shareCluster({ nodes: 2, node: { replicationFactor: 1 } })

const COUNT = 10_000
const keys: readonly string[] = Array.from({ length: COUNT }, (_, i) => `user:${i}`)
const pairs = keys.map((key, i) => [key, i] as const)

describe('very long lists of keys', () => {
  it('can exceed maxPending in mset, mget and mdelete without blocking other calls', async () => {
    const { cache, run, time } = await open({ maxPending: 2500 })
    const before = await run(cache.stats())
    const others: Promise<unknown>[] = []
    let pending = 0
    time.afterEvent = () => {
      if (pending === 10) return
      pending++
      others.push(cache.has('other').finally(() => pending--))
    }
    const outcomes = await run(cache.mset(pairs))
    expect([...outcomes.keys()]).toEqual(keys)
    expect([...outcomes.values()].filter((one) => one instanceof CacheError)).toEqual([])
    expect(await run(cache.mget(keys))).toEqual(pairs.map(([, value]) => value))
    expect(await run(cache.mdelete(keys))).toBe(COUNT)
    time.afterEvent = undefined
    expect(others.length).toBeGreaterThan(5)
    expect(new Set(await run(Promise.all(others)))).toEqual(new Set([false]))
    expect(await run(cache.keys())).toEqual([])
    expect((await run(cache.stats())).sets - before.sets).toBe(COUNT)
  })

  it('are consumed at no more than PORTION_MAX keys per event-loop turn', async () => {
    const { cache, run, time } = await open()
    const perTurn = new Map<number, number>()
    const counted = function* (): Iterable<string> {
      for (const key of keys) {
        perTurn.set(time.events, (perTurn.get(time.events) ?? 0) + 1)
        yield key
      }
    }
    for (const call of [() => cache.mget(counted()), () => cache.mdelete(counted())]) {
      await run<unknown>(call())
      expect(Math.max(...perTurn.values())).toBe(PORTION_MAX)
      perTurn.clear()
    }
  })

  it('can be given as a Set, a Map, an iterator or a scan', async () => {
    const { cache, run } = await open()
    await run(cache.mset(new Map(pairs)))
    expect(await run(cache.mget(new Set(keys)))).toEqual(pairs.map(([, value]) => value))
    expect(await run(cache.mget(keys.values()))).toHaveLength(COUNT)
    expect(await run(cache.mdelete(cache.scan('user:1*')))).toBe(1111)
    expect(await run(cache.keys())).toHaveLength(COUNT - 1111)
  })

  it('are captured when the call begins, so later changes to the array have no effect', async () => {
    const { cache, run } = await open()
    const list = [...keys]
    const writing = cache.mset(pairs)
    const reading = run(writing).then(() => {
      const values = cache.mget(list)
      list.fill('other')
      return run(values)
    })
    expect(await reading).toEqual(pairs.map(([, value]) => value))
  })
})

describe('calls with a short list of keys', () => {
  it('mget returns the values in order, mset returns an outcome per key, and mdelete returns a count', async () => {
    const { cache, run } = await open()
    const outcomes = await run(
      resultsOfMset(
        cache.mset([
          ['a', 1],
          ['b', 2, { ttl: '1s' }],
          ['', 3],
          ['c', () => {}],
        ]),
      ),
    )
    expect([...outcomes.keys()]).toEqual(['a', 'b', '', 'c'])
    expect(outcomes.get('')).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(outcomes.get('c')).toMatchObject({ code: 'SERIALIZATION' })
    expect(await run(cache.mget(new Set(['b', 'x', 'a'])))).toEqual([2, undefined, 1])
    expect(await run(cache.mdelete(['a', 'b', 'x']))).toBe(2)
  })

  it('mget, mset and mdelete accept an empty list', async () => {
    const { cache, run } = await open()
    expect(await run(cache.mget([]))).toEqual([])
    expect(await run(cache.mset({}))).toEqual(new Map())
    expect(await run(cache.mdelete([]))).toBe(0)
  })

  it('a call is sent at once, before later calls or mutations of its values can affect it', async () => {
    const { cache, run } = await open()
    const value = { n: 1 }
    const all = [cache.mset({ a: value, b: value }), cache.set('a', 'later')]
    value.n = 2
    await run(Promise.all<unknown>(all))
    expect(await run(cache.mget(['a', 'b']))).toEqual(['later', { n: 1 }])
    await run(Promise.all([cache.mdelete(new Set(['a', 'b'])), cache.set('a', 'kept')]))
    expect(await run(cache.mget(['a', 'b']))).toEqual(['kept', undefined])
  })

  it('mset stores the last value of a key that occurs twice', async () => {
    const { cache, run } = await open()
    const outcomes = await run(
      cache.mset([
        ['a', 1],
        ['b', 1],
        ['a', 2],
      ]),
    )
    expect([...outcomes.keys()]).toEqual(['a', 'b'])
    expect((await run(cache.getEntry('a')))?.version).toEqual(outcomes.get('a'))
    expect(await run(cache.get('a'))).toBe(2)
  })
})

describe('failures of multi-key calls', () => {
  const wrong = [...keys, 'half \ud800']

  it('nothing is sent if any key in the list is invalid', async () => {
    const { cache, run, failure, requests, time } = await open()
    for (const list of [wrong, wrong.slice(-10)]) {
      for (const call of [() => cache.mget(list), () => cache.mdelete(list)])
        expect(await failure(call())).toMatchObject({ code: 'INVALID_ARGUMENT', key: 'half \ud800' })
    }
    expect(await failure(cache.mset([...pairs, 5 as never]))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    await time.advance(5000)
    expect(requests).toEqual([])
    await run(cache.set('k', 1))
  })

  it('an error from one node fails the whole mget, but fails an mset only for the keys of that node', async () => {
    const { cache, run, failure, cluster } = await openBench()
    const node = cluster.node(0)
    node.behave = () => 'VALUE_TOO_LARGE'
    const keys = Array.from({ length: 30 }, (_, i) => `k${i}`)
    const outcomes = await run(resultsOfMset(cache.mset(keys.map((key) => [key, 1] as const))))
    for (const key of keys) {
      if (cluster.primaryOf(key) === node) expect(outcomes.get(key)).toBeInstanceOf(CacheError)
      else expect(outcomes.get(key)).toMatchObject({ sequence: expect.any(Number) })
    }
    expect(await failure(cache.mget(keys))).toMatchObject({ code: 'VALUE_TOO_LARGE' })
  })

  it('no more keys are sent after a failure, and mdelete reports how many entries it has deleted', async () => {
    const { cache, run, failure, cluster, time } = await openBench()
    await run(cache.mset(pairs))
    for (const node of cluster.nodes) {
      node.received.length = 0
      node.behave = (op) => (op.key === 'user:2000' ? 'PERMISSION_DENIED' : undefined)
    }
    const error = (await failure(cache.mdelete(keys))) as CacheError
    expect(error).toMatchObject({
      code: 'PERMISSION_DENIED',
      operation: 'mdelete',
      key: 'user:2000',
      outcome: 'unknown',
    })
    const sent = cluster.received.length
    expect(sent).toBeLessThan(2000 + 5 * PORTION_MAX)
    await time.advance(5000)
    expect(cluster.received).toHaveLength(sent)
    expect(error.done).toBe(sent - 1)
    // The refused key is gone too, because the fake node deletes the entry before it returns the error.
    expect(await run(cache.keys())).toHaveLength(COUNT - sent)

    for (const node of cluster.nodes) node.received.length = 0
    expect(await failure(cache.mget(keys))).toMatchObject({
      code: 'PERMISSION_DENIED',
      operation: 'mget',
      key: 'user:2000',
      outcome: 'none',
    })
    const asked = cluster.received.length
    expect(asked).toBeLessThan(2000 + 5 * PORTION_MAX)
    await time.advance(5000)
    expect(cluster.received).toHaveLength(asked)
  })

  it('mset stops after a general error such as PERMISSION_DENIED, and reports the unsent entries as failed', async () => {
    const { cache, run, cluster } = await openBench()
    for (const node of cluster.nodes)
      node.behave = (op) => (op.key === 'user:2000' ? 'PERMISSION_DENIED' : undefined)
    const outcomes = await run(resultsOfMset(cache.mset(pairs)))
    expect([...outcomes.keys()]).toEqual(keys)
    const stored = keys.filter((key) => !(outcomes.get(key) instanceof CacheError))
    expect(stored.length).toBeLessThan(2000 + 5 * PORTION_MAX)
    expect((await run(cache.keys())).sort()).toEqual([...stored, 'user:2000'].sort())
    expect(outcomes.get('user:2000')).toMatchObject({ code: 'PERMISSION_DENIED', key: 'user:2000' })
    expect(outcomes.get('user:9999')).toMatchObject({
      code: 'PERMISSION_DENIED',
      outcome: 'none',
      key: 'user:9999',
      message: expect.stringMatching(/^not sent, because another entry failed/),
    })
  })

  it('no more keys are sent once the signal is aborted', async () => {
    const { cache, run, failure, cluster, time } = await openBench()
    const aborted = async (call: (signal: AbortSignal) => Promise<unknown>): Promise<unknown> => {
      const controller = new AbortController()
      time.after(3, () => controller.abort('enough'))
      const sent = cluster.received.length
      const end = call(controller.signal)
      const result = await run(end.catch((error: unknown) => error))
      expect(cluster.received.length - sent).toBeLessThan(COUNT)
      return result
    }
    for (const node of cluster.nodes) node.behave = (op) => (op.key === 'user:2500' ? 'hold' : undefined)
    expect(await aborted((signal) => cache.mget(keys, { signal }))).toMatchObject({ code: 'ABORTED' })
    expect(await aborted((signal) => cache.mdelete(keys, { signal }))).toMatchObject({ key: 'user:2500' })
    const outcomes = (await aborted((signal) => resultsOfMset(cache.mset(pairs, { signal })))) as Map<
      string,
      CacheError
    >
    expect(outcomes.get('user:9999')).toMatchObject({ outcome: 'none' })
    expect(await failure(cache.mget(keys, { signal: AbortSignal.abort() }))).toMatchObject({
      code: 'ABORTED',
    })
  })

  it('a call reports an error of its key iterator as error.cause, and closes the iterator after an invalid key', async () => {
    const { cache, failure } = await open()
    const cause = new Error('no more')
    const broken = function* (): Iterable<string> {
      yield 'a'
      throw cause
    }
    expect(await failure(cache.mget(broken()))).toMatchObject({ code: 'INVALID_ARGUMENT', cause })
    let closed = 0
    const unfinished = function* (): Iterable<string> {
      try {
        yield 'a'
        yield ''
      } finally {
        closed++
      }
    }
    expect(await failure(cache.mget(unfinished()))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(await failure(cache.mdelete(unfinished()))).toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(closed).toBe(2)
  })
})
