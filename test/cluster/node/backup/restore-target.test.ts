import { afterEach, expect, it } from 'vitest'
import type { CacheClient } from '../../../../src/client/cache-client.ts'
import type { RawValue } from '../../../../src/client/codecs/raw-value.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { ClusterTarget } from '../../../../src/node/backup/restore-target.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'
import { Codec } from '../../../../src/wire/operations.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

it('a restored entry keeps its own time to live, and what remains of that and of its grace period', async () => {
  cluster = await createTestCluster({ nodes: 1 })
  const cache = await cluster.connect()
  const machine = cluster.clientHost('app')
  const target = new ClusterTarget({
    clock: machine,
    scheduler: machine,
    random: new SeededRandom(1),
    topology: () => cluster.nodes[0]?.core?.control.topology,
    security: {} as never,
    createRegion: async () => {},
    client: async () => cache as unknown as CacheClient<RawValue>,
  })
  const nowMs = machine.wallMs()
  const restore = async (key: string, leftMs: number, graceMs: number): Promise<string> => {
    const entry = {
      key: Buffer.from(key),
      codec: Codec.bytes,
      value: Buffer.from(key),
      createdAtMs: nowMs - 100_000,
      expiresAtMs: leftMs === 0 ? 0 : nowMs + leftMs,
      ttlMs: leftMs === 0 ? 0 : 600_000,
      graceMs,
      tags: [],
      roles: [],
    }
    return cluster.run(target.write('default', entry, { mode: 'overwrite', dryRun: false }))
  }
  expect(await restore('fresh', 60_000, 20_000)).toBe('written')
  expect(await restore('stale', 15_000, 20_000)).toBe('written')
  expect(await restore('touched', 60_000, 0)).toBe('written')
  expect(await restore('gone', -1, 20_000)).toBe('expired')
  expect(await restore('forever', 0, 0)).toBe('written')
  await cluster.time.advance(100)

  await cluster.run(cache.touch('touched'))
  expect(await cluster.run(cache.ttl('touched'))).toBeCloseTo(600_000, -3)
  const stale = { allowStale: true }
  expect(await cluster.run(cache.ttl('fresh'))).toBeGreaterThan(39_000)
  expect(await cluster.run(cache.ttl('fresh'))).toBeLessThan(40_000)
  expect(await cluster.run(cache.ttl('forever'))).toBe(Number.POSITIVE_INFINITY)
  expect(await cluster.run(cache.has('stale'))).toBe(false)
  expect(await cluster.run(cache.getEntry('stale', stale))).toMatchObject({ stale: true })
  await cluster.time.advance(15_000)
  expect(await cluster.run(cache.has('stale', stale))).toBe(false)
  await cluster.time.advance(40_000)
  expect(await cluster.run(cache.has('fresh', stale))).toBe(true)
  await cluster.time.advance(5000)
  expect(await cluster.run(cache.has('fresh', stale))).toBe(false)
})
