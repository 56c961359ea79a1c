import { describe, expect, it } from 'vitest'
import { FrameType } from '../../../src/wire/frames.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

/**
 * Opens a client and writes `key` once. The result records all later frames between the client and the key's primary.
 */
async function openRecordingFrames() {
  const client = await open({ timeout: '1s' })
  const { cluster, cache, run, time, requests } = client
  await run(cache.set('key', 0))
  await time.advance(100)
  const [primary = ''] = requests
  const frames: string[] = []
  cluster.network.onDelivery = (from, to, body) => {
    if (from === 'app' && to === primary && body[0] === FrameType.request) frames.push('request')
    if (to === 'app' && from === primary && body[0] === FrameType.response) frames.push('response')
  }
  return { ...client, primary, frames }
}

describe('a write to a node that has no other pending requests', () => {
  it('takes one request and one response', async () => {
    const { cache, run, time, frames } = await openRecordingFrames()
    await run(cache.set('key', 1))
    await time.advance(100)
    expect(frames).toEqual(['request', 'response'])
  })

  it('can wait for a slow quorum without delaying a read or making the node look hung', async () => {
    const { cluster, cache, run, time, primary, frames } = await openRecordingFrames()
    for (const { nodeId } of cluster.nodes) cluster.network.delay(primary, nodeId, 200)
    const first = cache.set('key', 1)
    await time.advance(100)
    // The second request is an empty probe, which only checks whether the node still answers.
    expect(frames).toEqual(['request', 'request', 'response'])
    await run(first)

    const second = cache.set('key', 2)
    await time.advance(1)
    frames.length = 0
    const read = cache.get('key')
    await time.advance(1)
    expect(frames).toEqual(['request', 'response'])
    await run(Promise.all([second, read]))
    for (const { nodeId } of cluster.nodes) cluster.network.delay(primary, nodeId, 0)
  })

  it.each([4, 24])('takes only one round trip when the round-trip time is %i ms', async (tripMs) => {
    const { cluster, cache, run, time, primary } = await openRecordingFrames()
    cluster.network.delay('app', primary, tripMs)
    const write = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i++) await cache.set('key', i)
    }
    await run(write(10))
    const startMs = time.monotonicMs()
    await run(write(20))
    expect(time.monotonicMs() - startMs).toBeLessThan(21 * tripMs)
    cluster.network.delay('app', primary, 0)
  })

  it('makes the client report the status degraded if the node never answers', async () => {
    const { cluster, cache, time, failure, primary } = await openRecordingFrames()
    // The other nodes are cut off from it as well, so that none of them can relay.
    for (const host of ['app', ...cluster.nodes.map(({ nodeId }) => nodeId)])
      cluster.network.cut(host, primary)
    await failure(cache.set('key', 1))
    await time.advance(100)
    expect(cache.status).toBe('degraded')
  })
})
