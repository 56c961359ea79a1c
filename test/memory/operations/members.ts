/** Operations of the memory test in which nodes stop, fail, restart, join and leave. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterNode } from '../../harness/cluster/cluster-node.ts'
import { until } from '../../support/runner/patience.ts'
import { MB } from '../values.ts'
import type { OperationContext, Operations } from './operation.ts'

/** The time allowed for a clean shutdown, which matches the stop timeout recommended for the container image. */
const STOP_TIMEOUT_MS = 70_000
const EVICTED_SHARE_MAX = 0.02
/** A delay that is long enough for a node to sample its memory several times and evict entries. */
const SETTLE_MS = 2000

export const MEMBERS: Operations = {
  'restart-one': (scene) => restart(scene, [scene.target]),

  async 'restart-all'(scene) {
    // A scan of the keys would itself evict entries for its garbage, if earlier bursts have used up the node's reserve.
    const settledStats = () => sleep(SETTLE_MS).then(() => scene.cache.stats())
    const before = (await settledStats()).entries
    await restart(scene, scene.cluster.members)
    const { entries, evictions, expirations } = await settledStats()
    assert(
      before - entries <= Math.ceil(before * EVICTED_SHARE_MAX),
      `the warm start lost ${before - entries} of ${before} entries (${evictions} evictions, ${expirations} expirations)`,
    )
  },

  /** The checks of the background load fail if a region with a budget loses an entry. */
  async 'restart-smaller'(scene) {
    const { cluster, plan, pages, phase } = scene
    await restart(scene, cluster.members, plan.limitBytes * 1.5)
    await pages.fill()
    phase('lower limit')
    await restart(scene, cluster.members, plan.limitBytes)
    assert((await scene.cache.keys('page:*')).length > 0, 'the warm start lost all pages')
  },

  async kill({ cluster, target, pages, refusals, phase }) {
    refusals.allowOutage()
    await target.kill()
    await pages.writeShareOfLimit(1 / 4)
    phase('rejoin')
    await target.start()
    await cluster.untilSafe()
  },

  async stall({ cluster, target, pages, refusals, phase }) {
    refusals.allowOutage()
    target.pause()
    // Run these writes concurrently, so that log records pile up for the stalled follower.
    await Promise.all([pages.write(16 * MB, { set: { durability: 'one' } }), pages.writeShareOfLimit(1 / 4)])
    phase('catch up')
    target.resume()
    await cluster.untilSafe()
  },

  async join({ cluster, target, phase }) {
    await cluster.node('spare').start()
    await until(async () => (await cluster.launch('node info spare').ended).code === 0)
    await cluster.run('cluster rebalance --wait')
    phase('drain')
    await cluster.run(`node drain ${target.id} --wait`)
    phase('decommission')
    await cluster.run(`node drain ${target.id} --undo`, 'node decommission spare --wait')
    await cluster.node('spare').kill()
    await cluster.untilSafe()
  },

  async factor({ cluster, pages, phase }) {
    await cluster.run('group alter default --factor 2 --wait')
    await pages.fill()
    phase('raise')
    await cluster.run('group alter default --factor 3 --wait')
    await cluster.untilSafe()
  },
}

async function restart(
  { cluster, refusals, phase }: OperationContext,
  nodes: readonly ClusterNode[],
  limitBytes?: number,
): Promise<void> {
  refusals.allowOutage()
  await Promise.all(nodes.map((node) => node.stop(STOP_TIMEOUT_MS)))
  for (const { id, exitCode } of nodes)
    assert(exitCode === 0, `the orderly stop of ${id} ended with ${exitCode ?? 'a signal'}`)
  if (limitBytes !== undefined) cluster.setLimit(limitBytes)
  phase('warm start')
  await Promise.all(nodes.map((node) => node.start()))
  await cluster.untilSafe()
  for (const { id } of nodes) {
    const loaded = cluster.logged(id, 'loaded from snapshots').at(-1)?.['partitions'] ?? 0
    assert(
      loaded === cluster.partitionCount,
      `${id} loaded ${loaded} of ${cluster.partitionCount} partitions`,
    )
  }
}
