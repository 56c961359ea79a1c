/**
 * Tests that `cluster cancel`, which undoes the last membership change, can distinguish the partition moves of that
 * change from unrelated moves.
 */

import { expect, it, onTestFinished } from 'vitest'
import { mayBeOver } from '../../../src/cli/commands/cancel.ts'
import { progressOf } from '../../../src/control/rebalance/progress.ts'
import { AdminRouter } from '../../../src/node/admin/admin-router.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

it("`cluster cancel` does not mistake the partition moves after a node's restart for an unfinished join", async () => {
  const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
  const cluster = await createTestCluster({ nodes: 3, node: { snapshots, replicationFactor: 1 } })
  onTestFinished(() => cluster.close())
  const [{ core }] = cluster.nodes as [TestNode]
  const { admin: control, options, ports } = core as NodeCore
  const service = new AdminService({ ...ports, control, nodeId: options.nodeId })
  service.start()
  const router = new AdminRouter()
  router.register(service)
  const { api } = router
  const isMoving = (): boolean => {
    const topology = control.topology()
    return topology !== undefined && progressOf(topology).removalsLeft > 0
  }
  const pause = (action: 'PAUSE' | 'RESUME') => cluster.run(api.rebalance({ action, includeDrained: false }))

  await pause('PAUSE')
  const joined: TestNode = cluster.addNode()
  cluster.startNode(joined)
  await cluster.waitFor(isMoving, 20_000)
  expect(await mayBeOver(api)).toBe(false)
  await pause('RESUME')
  await cluster.time.advance(5000)
  expect([isMoving(), await mayBeOver(api)]).toEqual([false, true])

  expect(await cluster.run(cluster.stopNode(joined))).toBeUndefined()
  expect([isMoving(), await mayBeOver(api)]).toEqual([true, true])
  await pause('PAUSE')
  cluster.startNode(joined)
  await cluster.time.advance(3000)
  expect([isMoving(), await mayBeOver(api)]).toEqual([true, true])
})
