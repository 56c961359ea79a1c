/**
 * Tests calls to simulated nodes whose answers do not arrive. The test files on retries, deadlines and outages cover
 * the details with a fake node.
 */

import { describe, expect, it } from 'vitest'
import { type ClientOnCluster, shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

/** Cuts the network from all nodes to the client. The client's requests still arrive, but the answers do not. */
function cutAnswers({ cluster }: ClientOnCluster): void {
  for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, 'app')
}

describe('a fallback', () => {
  it('is returned on a miss, and is not stored', async () => {
    const { cache, run } = await open()
    expect(await run(cache.get('k', { fallback: 7 }))).toBe(7)
    expect(await run(cache.get('k', { fallback: async () => 8 }))).toBe(8)
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('is returned instead of the value when the read fails', async () => {
    const opened = await open({ timeout: 100 })
    const { cache, run } = opened
    await run(cache.set('k', 1))
    expect(await run(cache.get('k', { fallback: 9 }))).toBe(1)
    cutAnswers(opened)
    expect(await run(cache.get('k', { fallback: 9 }))).toBe(9)
  })

  it('does not hide an invalid argument', async () => {
    const { cache, failure } = await open()
    expect(await failure(cache.get('', { fallback: 9 }))).toMatchObject({ code: 'INVALID_ARGUMENT' })
  })
})

describe('while no answer from the nodes arrives', () => {
  it('a read ends with TIMEOUT after its timeout', async () => {
    const opened = await open()
    const { cache, failure, time } = opened
    cutAnswers(opened)
    const startedMs = time.monotonicMs()
    expect(await failure(cache.get('k', { timeout: 100 }))).toMatchObject({
      code: 'TIMEOUT',
      outcome: 'none',
    })
    expect(time.monotonicMs() - startedMs).toBeGreaterThanOrEqual(100)
    expect(time.monotonicMs() - startedMs).toBeLessThan(150)
  })

  it('a write ends with OUTCOME_UNKNOWN, because it may have been applied', async () => {
    const opened = await open()
    const { cache, run, failure, connect } = opened
    const other = await connect()
    cutAnswers(opened)
    expect(await failure(cache.set('k', 1, { timeout: 100 }))).toMatchObject({ code: 'OUTCOME_UNKNOWN' })
    expect(await run(other.get('k'))).toBe(1)
  })

  it('a write is retried on the next connection, and applied once', async () => {
    const opened = await open()
    const { cache, run, cluster, time, requests } = opened
    cutAnswers(opened)
    const sum = cache.increment('n', 5)
    await time.advance(5)
    for (const { nodeId } of cluster.nodes) cluster.network.reset(nodeId, 'app')
    cluster.network.healAll()
    expect(await run(sum)).toBe(5)
    expect(requests).toHaveLength(2)
    expect(await run(cache.get('n'))).toBe(5)
  })

  it('calls fail immediately once the outage has lasted a full timeout, and succeed again when the nodes answer', async () => {
    const opened = await open({ timeout: 500 })
    const { cache, run, failure, cluster, time } = opened
    await run(cache.set('k', 1))
    cutAnswers(opened)
    await failure(cache.get('k'))
    await cluster.waitFor(() => cache.status === 'disconnected')
    const startedMs = time.monotonicMs()
    expect(await failure(cache.set('k', 2))).toMatchObject({ code: 'UNAVAILABLE', outcome: 'none' })
    expect(time.monotonicMs()).toBe(startedMs)
    cluster.network.healAll()
    await cluster.waitFor(() => cache.status === 'connected')
    expect(await run(cache.get('k'))).toBe(1)
  })
})
