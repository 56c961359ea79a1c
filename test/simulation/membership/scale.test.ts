/**
 * Tests how much traffic the nodes of a large cluster send each other. `npm run bench -- scale` prints the same counts.
 */

import { expect, test } from 'vitest'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { measureTraffic, type TrafficScenario } from '../../harness/cluster-traffic.ts'
import { isFull } from '../../support/runner/test-size.ts'

/**
 * The upper bounds for each situation: messages per node, bytes per node, messages of the busiest node, and duration in
 * virtual milliseconds.
 */
const BOUNDS: Readonly<Record<TrafficScenario, readonly [number, number, number, number]>> = {
  idle: [150, 3500, 190, 0],
  tag: [150, 2200, 160, 150],
  kill: [45, 2500, 150, 150],
  join: [180, 20_000, 1400, 5000],
  hang: [90, 5000, 500, 1300],
}

test.runIf(isFull)(
  '30 nodes send a bounded number of messages when idle and after an invalidation, crash, join or hang',
  async () => {
    const seen: TrafficScenario[] = []
    for await (const [occasion, { messages, bytes, busiest, ms }] of measureTraffic(30)) {
      seen.push(occasion)
      for (const [at, figure] of [messages, bytes, busiest, ms].entries())
        expect.soft(figure, `${occasion}, figure ${at}`).toBeLessThanOrEqual(BOUNDS[occasion][at] ?? 0)
      expect(messages).toBeGreaterThan(0)
    }
    expect(seen).toEqual(Object.keys(BOUNDS))
  },
)

test('a test cluster accepts 1 to 100 nodes, as cluster.yaml does', () => {
  expect(new TestCluster({ nodes: 100 }).nodes).toHaveLength(100)
  for (const nodes of [0, 2.5, 101])
    expect(() => new TestCluster({ nodes })).toThrow('give an integer from 1 to 100')
})
