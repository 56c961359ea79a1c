import { afterEach, describe, expect, it } from 'vitest'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import type { RegionRecord } from '../../../src/topology/topology.ts'

let cluster: TestCluster

afterEach(() => cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)

function numbered(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}${i}`)
}

describe('near cache limits', () => {
  it('a near cache still learns of changes after its paused client has left too many notifications unread', async () => {
    cluster = await createTestCluster({ nodes: 1, seed: 1, node: { partitionCount: 1 } })
    const other = await cluster.connect({}, 'other')
    const idle = await cluster.connect({ nearCache: { maxEntries: 20_000 } }, 'idle')
    const keys = numbered('k', 20_000)
    await run(idle.mget(keys))
    await cluster.time.advance(3000)
    cluster.clientHost('idle').pause()
    await run(other.mset(keys.map((key) => [key, 1] as const)))
    const near = await cluster.connect({ nearCache: true })
    for (const key of ['k0', 'k1', 'k2']) {
      expect(await run(near.get(key))).toBe(1)
      await run(other.set(key, 2))
      await cluster.time.advance(5)
      expect(near.peek(key)).toBeUndefined()
    }
    cluster.clientHost('idle').resume()
    await cluster.time.advance(5)
    expect(await run(idle.get('k0'))).toBe(2)
    expect(keys.filter((key) => idle.peek(key) !== undefined)).toEqual(['k0'])
  })

  it('a near cache in update mode keeps its entries, however often they change', async () => {
    // Disable random network delays. They could leave 64 KiB of change notifications unconfirmed, and at that limit the
    // near cache is emptied by design.
    cluster = await createTestCluster({ nodes: 1, network: { slowShare: 0 } })
    const near = await cluster.connect({ nearCache: { mode: 'update' }, compression: false })
    const other = await cluster.connect({ compression: false }, 'other')
    const events: string[] = []
    near.on('invalidation', ({ kind }) => events.push(kind))
    const keys = numbered('k', 10)
    await run(near.mget(keys))
    for (let round = 0; round < 40; round++) {
      await run(other.mset(keys.map((key) => [key, `${round}`.padEnd(900)] as const)))
      await cluster.time.advance(5)
      expect(keys.map((key) => Number(near.peek(key)))).toEqual(keys.map(() => round))
    }
    expect(events).not.toContain('flush')
  })

  it('a near cache reports every locally read key, so that the nodes do not evict these keys', async () => {
    cluster = await createTestCluster({ nodes: 1, seed: 3, regions: [{ maxEntries: 2000 }] })
    const near = await cluster.connect({ nearCache: true })
    const other = await cluster.connect({}, 'other')
    const hot = numbered('hot', 600)
    await run(other.mset(hot.map((key) => [key, 1] as const)))
    await run(near.mget(hot))
    for (let second = 0; second < 30; second++) {
      for (const key of hot) near.peek(key)
      await run(other.mset(numbered(`cold${second}-`, 200).map((key) => [key, 0] as const)))
      await cluster.time.advance(1100)
    }
    expect(hot.filter((key) => near.peek(key) === undefined)).toEqual([])
  })

  it('a near cache discards the entries of a region that is dropped and created again', async () => {
    cluster = await createTestCluster({ nodes: 3, seed: 4, regions: [{}, { name: 'short' }] })
    const near = await cluster.connect({ nearCache: true })
    const other = await cluster.connect({}, 'other')
    const control = cluster.nodes[0]?.core?.control
    const regions = (): readonly RegionRecord[] => control?.topology?.regions ?? []
    const { regionId, ...region } = regions().find(({ name }) => name === 'short') as RegionRecord
    await cluster.time.advance(1000)
    expect(await run(near.region('short').get('k'))).toBeUndefined()
    control?.propose({ kind: 'RegionDropped', regionId })
    await cluster.waitFor(() => regions().length === 1, 5000)
    control?.propose({ kind: 'RegionCreated', region })
    await cluster.waitFor(() => regions().length === 2, 5000)
    await cluster.time.advance(50)
    await run(other.region('short').set('k', 1))
    expect(await run(near.region('short').get('k'))).toBe(1)
  })
})
