/** Tests which nodes a client sends its requests to, and how many frames it sends. */

import { describe, expect, it } from 'vitest'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import {
  type ClientOnCluster,
  openOwnCluster,
  shareCluster,
} from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

const NODES = ['node-1', 'node-2', 'node-3']
const KEYS = Array.from({ length: 100 }, (_, i) => `key-${i}`)

/** Writes the key `k`, and returns the client together with the key's primary and followers. */
async function writeAndFindReplicas(
  opened: ClientOnCluster,
): Promise<ClientOnCluster & { primary: string; followers: string[] }> {
  await opened.run(opened.cache.set('k', 'v', { durability: 'all' }))
  const [primary = ''] = opened.requests.splice(0)
  return { ...opened, primary, followers: NODES.filter((node) => node !== primary) }
}

describe('a client', () => {
  it('reaches keys on every node when given the address of only one node', async () => {
    const { cache, run, requests } = await open({ nodes: ['10.0.0.1:7401'] })
    await run(cache.mset(KEYS.map((key, i) => [key, i] as const)))
    expect(await run(cache.mget(KEYS))).toEqual(KEYS.map((_, i) => i))
    expect(new Set(requests)).toEqual(new Set(NODES))
  })

  it('sends the calls of one tick as one frame to each node', async () => {
    const { cache, run, requests } = await open()
    await run(Promise.all(KEYS.map((key) => cache.get(key))))
    expect(requests.sort()).toEqual(NODES)
  })
})

describe('reads', () => {
  it.each(['primary', 'majority', 'linearizable'] as const)(
    "go to the primary in read mode '%s'",
    async (read) => {
      const { cache, run, requests, primary } = await writeAndFindReplicas(await open())
      for (let i = 0; i < 3; i++) expect(await run(cache.get('k', { read }))).toBe('v')
      expect(requests).toEqual([primary, primary, primary])
    },
  )

  it("are spread evenly over the followers in read mode 'replica'", async () => {
    const { cache, run, requests, followers } = await writeAndFindReplicas(await open())
    for (let i = 0; i < 4; i++) expect(await run(cache.get('k', { read: 'replica' }))).toBe('v')
    expect(requests.sort()).toEqual([...followers, ...followers].sort())
  })

  it("go to the fastest node in read mode 'nearest'", async () => {
    const { cache, run, requests, cluster, followers } = await writeAndFindReplicas(await open())
    const [near] = followers
    for (const node of NODES) cluster.network.delay('app', node, node === near ? 1 : 10)
    for (let i = 0; i < 10; i++) await run(cache.mget(KEYS))
    requests.length = 0
    for (let i = 0; i < 3; i++) expect(await run(cache.get('k', { read: 'nearest' }))).toBe('v')
    expect(requests).toEqual([near, near, near])
  })

  it("do not wait for the replacement of a dead primary in read mode 'nearest'", async () => {
    const { cache, run, cluster, time, primary } = await writeAndFindReplicas(await openOwnCluster())
    for (const node of cluster.nodes) if (node.nodeId === primary) cluster.killNode(node, { what: 'power' })
    cluster.network.reset('app', primary)
    await time.advance(1)
    const startedMs = time.monotonicMs()
    for (let i = 0; i < 4; i++) expect(await run(cache.get('k', { read: 'nearest' }))).toBe('v')
    expect(time.monotonicMs()).toBe(startedMs)
  })

  it('use the read mode passed to connect, unless the call sets its own mode', async () => {
    const { cache, run, requests, primary, followers } = await writeAndFindReplicas(
      await open({ read: 'replica' }),
    )
    await run(cache.get('k'))
    await run(cache.mget(['k']))
    expect(requests.splice(0).sort()).toEqual(followers)
    await run(cache.get('k', { read: 'primary' }))
    expect(requests).toEqual([primary])
  })

  it('can be sent to one named node', async () => {
    const { cache, run, requests } = await writeAndFindReplicas(await open())
    const client = cache as CacheClient
    for (const node of NODES)
      expect(await run(client.inspect(node).getEntry('k'))).toMatchObject({ value: 'v' })
    expect(requests).toEqual(NODES)
    expect(() => client.inspect('nobody')).toThrow(CacheError)
  })
})

describe('writes', () => {
  it('use the durability passed to connect, unless the call sets its own durability', async () => {
    const { cache, run, cluster, time, primary, followers } = await writeAndFindReplicas(
      await open({ durability: 'all' }),
    )
    for (const [i, follower] of followers.entries()) cluster.network.delay(follower, primary, 10 * (i + 1))
    const tookMs = async (write: Promise<unknown>): Promise<number> => {
      const startedMs = time.monotonicMs()
      await run(write)
      return time.monotonicMs() - startedMs
    }
    expect(await tookMs(cache.set('k', 1))).toBe(20)
    expect(await tookMs(cache.mset({ k: 2 }))).toBe(20)
    expect(await tookMs(cache.increment('{k}n'))).toBe(20)
    expect(await tookMs(cache.set('k', 3, { durability: 'quorum' }))).toBe(10)
    expect(await tookMs(cache.set('k', 4, { durability: 'one' }))).toBe(0)
  })
})
