/** While many entries wait for their eviction, each write removes some. A batch of such writes must still yield. */

import { expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { SLICE_MS, STEP_MS_MIN } from '../../../src/kernel/timing/work-scheduler.ts'
import { EVICTIONS_PER_WRITE } from '../../../src/replication/primary/expiry-and-eviction.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

const MIB = 1024 * 1024
const keysOf = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}-${i}`)
const small = (keys: string[]) => keys.map((key) => [key, new Uint8Array(100)] as const)

const LIMITS = {
  'its budget': { regions: [{ sizeBytes: 4 * MIB }] },
  'the memory': { node: { memoryLimitBytes: 16 * MIB, backlogBytes: MIB } },
}
const BATCHES = {
  'small values': (cache: Cache) => cache.mset(small(keysOf('new', 200))),
  counters: (cache: Cache) => Promise.all(keysOf('counter', 200).map((key) => cache.increment(key))),
}
const CASES = Object.entries(LIMITS).flatMap(([limit, options]) =>
  Object.entries(BATCHES).map(([batch, write]) => ({ limit, options, batch, write })),
)

it.for(CASES)('$batch evict in short turns when a region exceeds $limit', async ({ options, write }) => {
  const cluster = await createTestCluster({ nodes: 1, ...options })
  onTestFinished(() => cluster.close())
  const [writer, reader] = [await cluster.connect({ compression: false }), await cluster.connect()]
  const evictions = () => cluster.nodes[0]?.core?.dataPlane?.counters.counts(0).evictions ?? 0
  for (let i = 0; evictions() === 0; i++) await cluster.run(writer.mset(small(keysOf(`old${i}`, 1000))))
  await cluster.time.advance(1000)

  // Slices are short only while some client makes short calls.
  await cluster.run(reader.get('any'))
  const turns: number[] = []
  let before = evictions()
  cluster.time.afterEvent = () => {
    turns.push(evictions() - before)
    before = evictions()
  }
  await cluster.run(writer.set('large', new Uint8Array(MIB / 2)))
  await cluster.run<unknown>(write(writer))

  expect(turns.reduce((sum, count) => sum + count)).toBeGreaterThan(1000)
  expect(Math.max(...turns)).toBeLessThanOrEqual(SLICE_MS / STEP_MS_MIN + 2 * EVICTIONS_PER_WRITE)
})
