/**
 * Puts the clients and the cluster of a run into the state that they would have after long use, without the cost of
 * simulating that use.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheClient } from '../../../src/client/cache-client.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { COLD } from '../../support/workloads/cold-entries.ts'
import { memoryAtRest } from './memory-at-rest.ts'
import { mayLose } from './possible-losses.ts'

/**
 * The time without writes after which every node has forgotten a client's session, even if the node's clock is slow.
 */
export const LONG_IDLE_MS = 105_000
/**
 * A write count that makes a client look long-lived. It is more than twice the number of unfinished writes that a
 * client session may have.
 */
export const MANY_WRITES = 270_000
const WAIT_MS_MAX = 30_000
const KEYS = 24

/** Puts a client into the state that it would have after sending `writes` writes to each node. */
export function ageClient(cache: Cache, writes: number): void {
  if (writes === 0) return
  if (!(cache instanceof CacheClient)) throw new Error('only a connected client can be aged')
  for (const { ids, operations } of cache.core.router.nodes) {
    for (let i = 0; i < writes; i++) ids.finish(ids.next())
    operations.batcher.probe()
  }
}

/** How a node ends. After a power loss, no connection is refused, so gossip can never prove the node's death. */
export type NodeEnd = 'crash' | 'stop' | 'power loss'

/**
 * Lets an extra node join and then end, and removes it from the cluster. The node is not in `cluster.nodes`, so no
 * fault restarts it.
 */
export async function addRemovedNode(cluster: TestCluster, end: NodeEnd): Promise<void> {
  const nodeId = 'node-99'
  const host = new SimulatedHost(nodeId, cluster.time)
  const newDisk = () => new SimulatedDisk(host, new SeededRandom(cluster.random.uint32()))
  const snapshotDisk = cluster.nodes[0]?.snapshotDisk && newDisk()
  const node: TestNode = {
    nodeId,
    address: '10.0.0.99:7401',
    host,
    disk: newDisk(),
    snapshotDisk,
    core: undefined,
  }
  cluster.startNode(node)
  await cluster.waitFor(() => node.core?.state === 'serving' && cluster.isServing(), WAIT_MS_MAX)
  if (end === 'stop') await cluster.run(cluster.stopNode(node))
  else cluster.killNode(node, { what: end === 'crash' ? 'process' : 'power' })
  await removeNode(cluster, nodeId)
  // End the half-open streams, as keepalive pings do on real connections. The simulated network has no such pings.
  if (end === 'power loss') for (const other of cluster.nodes) cluster.network.reset(other.nodeId, nodeId)
  await cluster.waitFor(() => cluster.isServing(), WAIT_MS_MAX)
}

/** Waits until a node has failed, and removes it from the cluster. */
export async function removeNode(cluster: TestCluster, nodeId: string): Promise<void> {
  const control = cluster.nodes[0]?.core?.control
  const record = () => control?.topology?.nodes.find((one) => one.nodeId === nodeId)
  await cluster.waitFor(() => record()?.state === 'failed', WAIT_MS_MAX)
  const failed = record()
  if (control === undefined || failed === undefined) throw new Error(`${nodeId} is not a member`)
  const process = { nodeId: failed.nodeId, incarnation: failed.incarnation }
  await cluster.run(control.submit({ kind: 'NodeRemoved', process }))
  const hasVote = (): boolean => control.topology?.voters.some((voter) => voter.nodeId === nodeId) === true
  await cluster.waitFor(() => record()?.state === 'gone' && !hasVote(), WAIT_MS_MAX)
}

/**
 * Leaves the nodes idle until they have forgotten all client sessions, and checks them for memory leaks. If
 * `earlierWrites` is not 0, a client is first set up as if it had made that many writes. After the idle period, that
 * client must be able to write during a failover.
 * @returns the problems found
 */
export async function checkRest(cluster: TestCluster, earlierWrites: number): Promise<string[]> {
  if (earlierWrites === 0) return memoryAtRest(cluster)
  // Use the region `COLD`, because it accepts writes even with a single copy.
  const cache = await cluster.connect(
    { region: COLD, timeout: WAIT_MS_MAX, connectTimeout: WAIT_MS_MAX },
    'aged',
  )
  ageClient(cache, earlierWrites)
  return [...(await memoryAtRest(cluster)), ...(await writeInFailover(cluster, cache))]
}

/**
 * Kills a primary just after the client has sent it writes, and checks that each write takes effect exactly once.
 * @returns the problems found
 */
export async function writeInFailover(cluster: TestCluster, cache: Cache): Promise<string[]> {
  const victim = cluster.nodes.find(
    ({ core }) =>
      core?.dataPlane?.replicator.primaries.length &&
      mayLose(cluster, core.control.topology, core.incarnation),
  )
  if (victim === undefined) return []
  const results = Array.from({ length: KEYS }, (_, i) => cache.increment(`after-rest-${i}`).catch(String))
  cluster.killNode(victim, { what: 'power' })
  const wrong = (await cluster.run(Promise.all(results))).filter((result) => result !== 1)
  return wrong.slice(0, 1).map((result) => `the first increment after a long rest ended with ${result}`)
}
