/** The admin client, for programs and for the `ringcache` command. */

import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown, warnOfUnknown } from '../kernel/option-checks.ts'
import type {
  ClusterCheckReply,
  ClusterSafeReply,
  FailoverReply,
  ForceRecoveryReply,
  NodeViewMessage,
  RebalanceReply,
  RecoverReply,
} from '../wire/services/admin.ts'
import { AdminAlerts } from './alerts.ts'
import {
  type Distribution,
  distribution,
  type MetricFamilies,
  type MetricOptions,
  type Metrics,
  metricFamilies,
  metrics,
} from './analytics.ts'
import { checkOptionTypes } from './arguments.ts'
import { AdminBackups } from './backups.ts'
import { type EventOptions, type Events, type FollowOptions, followEvents } from './events.ts'
import { closedError, type SilentNode } from './every-node.ts'
import { AdminGroups } from './groups.ts'
import {
  type BigKey,
  type BigKeyOptions,
  bigKeys,
  type Clients,
  clients,
  type HotKey,
  type HotKeyOptions,
  hotKeys,
  type InspectionOptions,
  type Listing,
  type SlowCall,
  slowCalls,
} from './inspection.ts'
import { AdminJobs } from './jobs.ts'
import { type AdminLink, WAIT_OPTIONS, type WaitOptions } from './link.ts'
import {
  type FailoverResult,
  failover,
  type LeaveOptions,
  leave,
  type RebalanceOptions,
  rebalance,
} from './moves.ts'
import { type AdminEvents, NodeWatch } from './node-watch.ts'
import { WaitMonitor } from './patience.ts'
import { AdminRegions } from './regions.ts'
import { AdminSites } from './sites/admin-sites.ts'
import { type ClusterStatus, clusterStatus } from './status.ts'
import { type VerifiedReplicas, type VerifyOptions, verify } from './verify.ts'

export interface Health extends ClusterCheckReply {
  /**
   * The overall health. `degraded` means that there is a warning or that a node did not answer. `critical` means that
   * some keys are unavailable, or that the cluster cannot make any changes.
   */
  readonly status: 'healthy' | 'degraded' | 'critical'
  readonly nodes: readonly NodeViewMessage[]
  readonly missing: readonly SilentNode[]
}

const SAFE_POLL_MS = 500
/**
 * The time limit for `forceRecovery`. The limit is long, because the answering node has to wait for unresponsive nodes,
 * for the surviving nodes and for its own disk.
 */
const RECOVERY_TIMEOUT_MS = 15_000

/**
 * A client for inspecting and administering a cluster. Failed calls reject with a CacheError.
 *
 * Calls that ask every node list the unresponsive nodes in `missing`, and fail only if no node answers. All other calls
 * go to any node that answers. Reading needs the permission `monitor`; changes and backups need `admin`.
 */
export class Admin {
  readonly regions: AdminRegions
  /** Manages placement groups, including their replication factors. */
  readonly groups: AdminGroups
  /**
   * The other clusters (sites) with which regions are linked. Use `addSite`, `removeSite` and `promoteSite` to change
   * the links.
   */
  readonly sites: AdminSites
  readonly backups: AdminBackups
  /** Manages scheduled backups and maintenance jobs. */
  readonly jobs: AdminJobs
  readonly alerts: AdminAlerts
  readonly #link: AdminLink
  readonly #watch: NodeWatch
  readonly #release: () => void
  #isClosed = false

  constructor(link: AdminLink, release: () => void = () => {}) {
    this.#link = link
    this.#release = release
    this.#watch = new NodeWatch(link)
    this.regions = new AdminRegions(link)
    this.groups = new AdminGroups(link)
    this.sites = new AdminSites(link)
    this.backups = new AdminBackups(link)
    this.jobs = new AdminJobs(link)
    this.alerts = new AdminAlerts(link)
  }

  /** Returns summary figures for the cluster, together with the raw metrics. */
  getMetrics(options: MetricOptions = {}): Promise<Metrics> {
    return metrics(this.#link, options)
  }

  /** Returns the raw metrics, without summary figures. */
  getMetricFamilies(options: MetricOptions = {}): Promise<MetricFamilies> {
    return metricFamilies(this.#link, options)
  }

  /** Returns how memory, keys and partitions are spread over the nodes. */
  getDistribution(): Promise<Distribution> {
    return distribution(this.#link)
  }

  /**
   * Returns the most requested keys with their estimated requests per minute, hottest first. A key that the caller may
   * not read is marked `hidden`.
   */
  getHotKeys(options: HotKeyOptions = {}): Promise<Listing<HotKey>> {
    return hotKeys(this.#link, options)
  }

  /**
   * Returns the keys with the biggest values, biggest first. The call waits until the nodes have searched their
   * entries.
   */
  getBigKeys(options: BigKeyOptions = {}): Promise<Listing<BigKey>> {
    return bigKeys(this.#link, options)
  }

  /** Returns the slow calls that the nodes have recorded, newest first. */
  getSlowCalls(options: InspectionOptions = {}): Promise<Listing<SlowCall>> {
    return slowCalls(this.#link, options)
  }

  /** Returns the connected clients, busiest first. */
  getClients(options: Pick<InspectionOptions, 'limit'> = {}): Promise<Clients> {
    return clients(this.#link, options)
  }

  /** Returns the cluster's health, based on the findings of `check` and on whether each node answers. */
  async getHealth(): Promise<Health> {
    const nodes = await this.getNodes()
    const [check, { missing }] = await Promise.all([
      this.check(),
      this.#link.nodes.gather('status', () => ({})),
    ])
    const has = (severity: string): boolean => check.findings.some((one) => one.severity === severity)
    const status = has('critical')
      ? 'critical'
      : has('warning') || missing.length > 0
        ? 'degraded'
        : 'healthy'
    return { status, ...check, nodes, missing }
  }

  /**
   * Returns the overview that `ringcache status` shows, with the version of each node and the progress of a rebalance.
   */
  getStatus(): Promise<ClusterStatus> {
    return clusterStatus(this.#link)
  }

  /** Returns the cluster's problems, most severe first. */
  check(): Promise<ClusterCheckReply> {
    return this.#link.nodes.any().clusterCheck({})
  }

  /**
   * Checks whether any single node can stop now without data loss or an outage. With `wait`, the call resolves once
   * stopping a node is safe, and rejects with TIMEOUT if the cluster makes no progress towards that state.
   */
  async checkSafe(options: WaitOptions<ClusterSafeReply> = {}): Promise<ClusterSafeReply> {
    checkOptionTypes(options, 'checkSafe')
    warnOfUnknown(options, WAIT_OPTIONS, 'checkSafe')
    const ask = (): Promise<ClusterSafeReply> => this.#link.nodes.any().clusterSafe({})
    const patience = new WaitMonitor(this.#link, options.signal)
    for (let answer = await ask(); ; answer = await patience.ask(ask)) {
      if (answer.safe || !options.wait) return answer
      options.onProgress?.(answer, patience.causes)
      await patience.pause(SAFE_POLL_MS, answer.reasons.join('\n'))
    }
  }

  /**
   * Compares all entries, including their values, across their replicas while the cluster keeps serving. The call
   * changes nothing.
   */
  verify(options: VerifyOptions = {}): Promise<VerifiedReplicas> {
    return verify(this.#link, options)
  }

  /** Returns the latest events of all nodes. */
  async getEvents(options: EventOptions = {}): Promise<Events> {
    const first = await followEvents(this.#link, options).next()
    return first.value ?? { events: [], missing: [] }
  }

  /** Yields the latest events, and then any new events once a second. The iteration continues through outages. */
  followEvents(options: FollowOptions = {}): AsyncIterable<Events> {
    return followEvents(this.#link, options)
  }

  /**
   * Calls `listener` once each time that a node goes down or comes back. Listeners keep the process alive. Returns a
   * function that removes the listener.
   */
  on<E extends keyof AdminEvents>(event: E, listener: (detail: AdminEvents[E]) => void): () => void {
    if (this.#isClosed) throw closedError()
    return this.#watch.on(event, listener)
  }

  getNodes(): Promise<readonly NodeViewMessage[]> {
    return this.#link.nodes.list()
  }

  async getNode(nodeId: string): Promise<NodeViewMessage> {
    return (await this.#link.nodes.any().getNode({ nodeId })).node
  }

  /**
   * Hands the primary roles of the node `from` over to the node `to`, and by default waits until the handover is done.
   * If `to` has no copy of a partition, another replica takes over, so no data moves. `from` gets no primary roles
   * until `failbackNode` is called. Each node is given by its id or address.
   */
  failoverNode(from: string, to: string, options: WaitOptions<FailoverReply> = {}): Promise<FailoverResult> {
    return failover(this.#link, { action: 'START', from, to }, options)
  }

  /** Undoes a failover, and by default waits until the node is primary for its partitions again. */
  failbackNode(node: string, options: WaitOptions<FailoverReply> = {}): Promise<FailoverResult> {
    return failover(this.#link, { action: 'UNDO', from: node, to: '' }, options)
  }

  /** Moves all data off a node, which remains a member. */
  drainNode(nodeId: string, options: LeaveOptions = {}): Promise<NodeViewMessage | undefined> {
    return leave(this.#link, 'drainNode', nodeId, options)
  }

  /** Moves all data off a node and removes the node from the cluster. Resolves to undefined if the node has left. */
  decommissionNode(nodeId: string, options: LeaveOptions = {}): Promise<NodeViewMessage | undefined> {
    return leave(this.#link, 'decommissionNode', nodeId, options)
  }

  /** Removes a failed node that will not return. */
  async removeNode(nodeId: string): Promise<void> {
    await this.#link.nodes.any().removeNode({ nodeId })
  }

  /**
   * Moves partitions until each node has its share, and resumes a paused rebalance. Failovers made with `failoverNode`
   * stay in effect.
   */
  rebalance(options: RebalanceOptions = {}): Promise<RebalanceReply> {
    return rebalance(this.#link, options)
  }

  /** Pauses rebalancing. No new partition moves start, but repairs continue. */
  pauseRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'PAUSE', includeDrained: false })
  }

  resumeRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'RESUME', includeDrained: false })
  }

  /**
   * Moves data back to where it was before the last change to the set of nodes. The call does so even if that rebalance
   * ended long ago, and may then drain the node that joined last. Use `getStatus` first to check whether a rebalance is
   * running.
   */
  cancelRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'CANCEL', includeDrained: false })
  }

  /** Brings partitions that have lost too many replicas back into service, using the data that remains. */
  async recover(options: { readonly acceptLoss: true }): Promise<RecoverReply> {
    refuseUnknown(options, ['acceptLoss'], 'recover')
    if (options?.acceptLoss !== true)
      throw invalidArgument(
        'recover loses the writes that only the lost replicas held: give { acceptLoss: true }',
      )
    return this.#link.nodes.any().recover({})
  }

  /**
   * Lets the reachable nodes continue without a majority of the voters, and permanently excludes all other nodes. Make
   * sure that the excluded nodes are stopped. With `dryRun`, the call only reports what it would do.
   */
  async forceRecovery(
    options: { readonly acceptLoss: true } | { readonly dryRun: true },
  ): Promise<ForceRecoveryReply> {
    checkOptionTypes(options ?? {}, 'forceRecovery')
    refuseUnknown(options, ['acceptLoss', 'dryRun'], 'forceRecovery')
    const { acceptLoss, dryRun }: { acceptLoss?: boolean; dryRun?: boolean } = options ?? {}
    if (acceptLoss !== true && dryRun !== true)
      throw invalidArgument(
        'forceRecovery loses the writes that only the lost nodes held: give { acceptLoss: true } or { dryRun: true }',
      )
    return this.#link.nodes.any(RECOVERY_TIMEOUT_MS).forceRecovery({ dryRun: Boolean(dryRun) })
  }

  /** Removes the listeners and closes the connections. Further calls reject with CLOSED. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#watch.close()
    this.#link.nodes.close()
    this.#release()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
