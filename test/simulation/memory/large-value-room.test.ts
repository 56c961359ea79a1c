/**
 * Tests how a full node makes room for a large value. The node evicts entries only if it can then keep the value, and
 * never evicts from a region that has a memory budget.
 */

import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { fill, SMALL_NODE } from '../../support/snapshots/full-nodes.ts'
import { keysOf } from '../harness/scripted-cluster.ts'

const KEYS = keysOf(100)

async function afterLargeWrite(region: string) {
  const cluster = await createTestCluster({
    ...SMALL_NODE,
    node: { ...SMALL_NODE.node, replicationFactor: 3 },
  })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: 2000, compression: false })
  await cluster.run(cache.mset(KEYS.map((key) => [key, 1] as const)))
  await fill(cluster)
  await cluster.time.advance(1000)
  const entries = () => cluster.nodes[0]?.core?.status().entries ?? 0
  const before = entries()
  await cluster.run(Promise.allSettled([cache.region(region).set('large', randomBytes(7 * 2 ** 20))]))
  await cluster.time.advance(1000)
  return { share: entries() / before, budgeted: await cluster.run(cache.mget(KEYS)) }
}

it('a full node evicts nothing for a value that exceeds the budget of its region', async () => {
  expect((await afterLargeWrite('default')).share).toBeGreaterThan(0.95)
})

it('a full node does not evict from a region with a budget to make room for a large value', async () => {
  expect((await afterLargeWrite('pages')).budgeted).toEqual(KEYS.map(() => 1))
})
