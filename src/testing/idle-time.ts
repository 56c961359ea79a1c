/**
 * Advances virtual time over long periods without simulating the heartbeats of an idle cluster, which would be 370,000
 * events per hour.
 *
 * All nodes are paused together while their clocks keep running. The nodes tolerate this as they do in production: no
 * node is replaced, and entries and locks expire on time. A pause ends a few seconds before the next timer of a client
 * or of the test, so that the nodes have reconnected when that timer fires. Pauses start short and grow, so that work
 * which a node has scheduled for the near future is not delayed for long.
 */

import type { NodeCore } from '../node/node-core.ts'
import type { SimulatedHost } from './simulated-host.ts'
import type { SimulatedNetwork } from './simulated-network.ts'
import type { VirtualTime } from './virtual-time.ts'

interface Cluster {
  readonly time: VirtualTime
  readonly network: SimulatedNetwork
  readonly nodes: readonly { readonly host: SimulatedHost; readonly core: NodeCore | undefined }[]
  isServing(): boolean
}

/**
 * How long the cluster is watched for activity before its nodes are paused. The time is not a multiple of the heartbeat
 * interval, so that the checks do not keep coinciding with heartbeats in flight, which prevent a pause.
 */
const AWAKE_MS = 2030
/** How long nodes and clients need to reconnect after the nodes were paused. */
const RECOVERY_MS = 6000
/** The maximum length of a pause, as a multiple of the time for which the cluster has already been idle. */
const GROWTH = 50

export async function advanceSkippingIdleTime(
  cluster: Cluster,
  clients: ReadonlyMap<string, SimulatedHost>,
  durationMs: number,
): Promise<void> {
  const { time, nodes } = cluster
  const untilMs = time.monotonicMs() + durationMs
  const epochs = (): string => nodes.map(({ core }) => core?.control.epoch).join()
  let idleSinceMs = time.monotonicMs()
  while (time.monotonicMs() < untilMs) {
    const epochsBefore = epochs()
    for (const host of clients.values()) host.active = false
    await time.runTo(Math.min(untilMs, time.monotonicMs() + AWAKE_MS))
    const nowMs = time.monotonicMs()
    if (epochs() !== epochsBefore || [...clients.values()].some((host) => host.active) || !mayPause(cluster))
      idleSinceMs = nowMs
    const neededMs = time.nextDueMs((task) => !nodes.some(({ host }) => host.owns(task)))
    const wakeMs = Math.min(Math.min(untilMs, neededMs) - RECOVERY_MS, nowMs + GROWTH * (nowMs - idleSinceMs))
    if (wakeMs < nowMs + AWAKE_MS) continue
    for (const { host } of nodes) host.pause()
    await time.runTo(wakeMs)
    for (const { host } of nodes) host.resume()
    await time.runTo(wakeMs + RECOVERY_MS)
  }
}

/**
 * Returns whether the nodes may be paused. Faults, snapshots and jobs prevent this, because they must be simulated in
 * full.
 */
function mayPause(cluster: Cluster): boolean {
  return (
    !cluster.network.hasFaults &&
    cluster.isServing() &&
    cluster.nodes.every(
      ({ host, core }) =>
        !host.paused && !core?.options.snapshots && !core?.control.topology?.jobs?.jobs.length,
    )
  )
}
