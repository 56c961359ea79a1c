import { describe, expect, it } from 'vitest'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

describe('conditional writes', () => {
  it("set with when: 'absent' succeeds for the first writer, and returns the existing value to later writers", async () => {
    const { cache, run } = await open()
    expect(await run(cache.set('k', 1, { when: 'absent' }))).toMatchObject({ ok: true })
    expect(await run(cache.set('k', 2, { when: 'absent' }))).toMatchObject({
      ok: false,
      current: { value: 1 },
    })
    expect(await run(cache.get('k'))).toBe(1)
  })

  it("set with when: 'present' replaces an existing entry, but does not create a missing entry", async () => {
    const { cache, run } = await open()
    expect(await run(cache.set('k', 1, { when: 'present' }))).toEqual({ ok: false, current: undefined })
    expect(await run(cache.has('k'))).toBe(false)
    await run(cache.set('k', 2))
    expect(await run(cache.set('k', 3, { when: 'present' }))).toMatchObject({ ok: true })
    expect(await run(cache.get('k'))).toBe(3)
  })

  it('only one of two writers succeeds if both expect the same version', async () => {
    const { cache, run } = await open()
    const version = await run(cache.set('k', 1))
    const results = await run(
      Promise.all([2, 3].map((value) => cache.set('k', value, { when: { version } }))),
    )
    const entry = await run(cache.getEntry('k'))
    expect(entry?.value).toBe(2)
    expect(results).toEqual([
      { ok: true, version: entry?.version },
      { ok: false, current: entry },
    ])
  })

  it('delete removes an entry only if the entry has the expected version', async () => {
    const { cache, run } = await open()
    const older = await run(cache.set('k', 1))
    const newer = await run(cache.set('k', 2))
    expect(await run(cache.delete('k', { when: { version: older } }))).toBe(false)
    expect(await run(cache.get('k'))).toBe(2)
    expect(await run(cache.delete('k', { when: { version: newer } }))).toBe(true)
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('a failed condition on one entry of an mset does not affect the other entries', async () => {
    const { cache, run } = await open()
    const version = await run(cache.set('a', 1))
    const outcomes = await run(
      resultsOfMset(
        cache.mset([
          ['a', 2, { when: { version } }],
          ['b', 2, { when: 'present' }],
          ['c', 2],
        ]),
      ),
    )
    const stored = { sequence: expect.any(Number) }
    expect([outcomes.get('a'), outcomes.get('c')]).toMatchObject([stored, stored])
    expect(outcomes.get('b')).toMatchObject({ code: 'CONDITION_FAILED', retryable: false, outcome: 'none' })
    expect(await run(cache.mget(['a', 'b', 'c']))).toEqual([2, undefined, 2])
  })
})

describe('a failed write condition on a large entry', () => {
  const large = Buffer.alloc(100_000, 'x')
  const uncompressed = { compression: false } as const

  it('set returns the existing entry', async () => {
    const { cache, run } = await open(uncompressed)
    const version = await run(cache.set('k', large, { tags: ['t'] }))
    for (const value of [1, Buffer.alloc(100_000)]) {
      const refused = await run(cache.set('k', value, { when: 'absent' }))
      if (refused.ok) throw new Error('the set was not refused')
      expect(refused.current).toMatchObject({ version, tags: ['t'] })
      expect(large.equals(refused.current?.value as Buffer)).toBe(true)
    }
  })

  it('a delete that expects an older version leaves the entry in place', async () => {
    const { cache, run } = await open(uncompressed)
    const version = await run(cache.set('k', 1))
    await run(cache.set('k', large))
    const both = await run(Promise.all([cache.delete('k', { when: { version } }), cache.has('k')]))
    expect(both).toEqual([false, true])
  })

  it('mset does not download the existing entry', async () => {
    const { cache, run, cluster } = await open(uncompressed)
    await run(cache.mset({ a: large, b: large }))
    let receivedBytes = 0
    cluster.network.onDelivery = (_from, to, body) => {
      if (to === 'app') receivedBytes += body.length
    }
    const outcomes = await run(
      resultsOfMset(
        cache.mset([
          ['a', 1, { when: 'absent' }],
          ['b', large, { when: 'absent' }],
        ]),
      ),
    )
    expect([...outcomes.values()]).toMatchObject([{ code: 'CONDITION_FAILED' }, { code: 'CONDITION_FAILED' }])
    expect(receivedBytes).toBeLessThan(large.length)
  })

  /**
   * Stores a large entry and delays the client's requests. A conditional write is then refused after 50 ms, and the
   * client's follow-up read of the entry reaches the node after 100 ms.
   */
  async function openWithDelayedRequests(): ReturnType<typeof open> {
    const opened = await open(uncompressed)
    const { cache, run, cluster } = opened
    await run(cache.set('k', large))
    for (const { nodeId } of cluster.nodes) cluster.network.delay('app', nodeId, 50)
    return opened
  }

  it('a refused set reports the newer entry if the key is overwritten before the value is downloaded', async () => {
    const { cache, run, time, connect } = await openWithDelayedRequests()
    const other = await connect()
    const refused = cache.set('k', 1, { when: 'absent' })
    await time.advance(75)
    await run(other.set('k', 'newer'))
    expect(await run(refused)).toMatchObject({ ok: false, current: { value: 'newer' } })
  })

  it('a refused set reports no current entry if the key is deleted before the client downloads the value', async () => {
    const { cache, run, time, connect } = await openWithDelayedRequests()
    const other = await connect()
    const refused = cache.set('k', 1, { when: 'absent' })
    await time.advance(75)
    await run(other.delete('k'))
    expect(await run(refused)).toEqual({ ok: false, current: undefined })
  })

  it('set reports that nothing was written if the download of the existing entry times out', async () => {
    const { cache, failure, time } = await openWithDelayedRequests()
    const startedMs = time.monotonicMs()
    const late = cache.set('k', 1, { when: 'absent', timeout: 75 })
    expect(await failure(late)).toMatchObject({ code: 'TIMEOUT', outcome: 'none' })
    expect(time.monotonicMs() - startedMs).toBeLessThan(100)
  })

  it('set reports that nothing was written if the download of the existing entry is aborted', async () => {
    const { cache, failure, time } = await openWithDelayedRequests()
    const controller = new AbortController()
    time.after(75, () => controller.abort())
    const aborted = cache.set('k', 1, { when: 'absent', signal: controller.signal })
    expect(await failure(aborted)).toMatchObject({ code: 'ABORTED', outcome: 'none' })
  })
})
