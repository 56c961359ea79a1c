/** The admin client, for programs and for the `ringcache` command. */

import { invalidArgument } from '../kernel/errors.ts'
import { warnOfUnknown } from '../kernel/option-checks.ts'
import type {
  ClusterCheckReply,
  ClusterSafeReply,
  FailoverReply,
  ForceRecoveryReply,
  NodeViewMessage,
  RebalanceReply,
  RecoverReply,
} from '../wire/admin.ts'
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
import { Patience } from './patience.ts'
import { AdminRegions } from './regions.ts'
import { AdminSites } from './sites/admin-sites.ts'
import { type ClusterStatus, clusterStatus } from './status.ts'
import { type VerifiedReplicas, type VerifyOptions, verify } from './verify.ts'

export interface Health extends ClusterCheckReply {
  /** `degraded`: there is a warning, or a node did not answer. `critical`: some keys or all changes are unavailable. */
  readonly status: 'healthy' | 'degraded' | 'critical'
  readonly nodes: readonly NodeViewMessage[]
  readonly missing: readonly SilentNode[]
}

const SAFE_POLL_MS = 500
/** The node waits for silent nodes, for the survivors and for its disk. */
const RECOVERY_TIMEOUT_MS = 15_000

/**
 * Calls reject with a CacheError. Those that ask every node name the unresponsive ones in `missing`, and fail only if none
 * answers. The others go to any node that answers. Reading needs the permission `monitor`; changes and backups need `admin`.
 */
export class Admin {
  readonly regions: AdminRegions
  /** Placement groups, and with them the replication factor. */
  readonly groups: AdminGroups
  /** The other clusters with which regions are linked. `addSite`, `removeSite` and `promoteSite` change them. */
  readonly sites: AdminSites
  readonly backups: AdminBackups
  /** Scheduled backups and maintenance. */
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

  /** A summary of the cluster, and the raw metrics. */
  getMetrics(options: MetricOptions = {}): Promise<Metrics> {
    return metrics(this.#link, options)
  }

  /** The raw metrics alone. */
  getMetricFamilies(options: MetricOptions = {}): Promise<MetricFamilies> {
    return metricFamilies(this.#link, options)
  }

  /** How memory, keys and partitions are spread over the nodes. */
  getDistribution(): Promise<Distribution> {
    return distribution(this.#link)
  }

  /** Keys with their estimated requests per minute, the hottest first. A key that the caller may not read is `hidden`. */
  getHotKeys(options: HotKeyOptions = {}): Promise<Listing<HotKey>> {
    return hotKeys(this.#link, options)
  }

  /** The biggest values first. Waits until the nodes have searched their entries. */
  getBigKeys(options: BigKeyOptions = {}): Promise<Listing<BigKey>> {
    return bigKeys(this.#link, options)
  }

  /** The newest first. */
  getSlowCalls(options: InspectionOptions = {}): Promise<Listing<SlowCall>> {
    return slowCalls(this.#link, options)
  }

  /** The connected clients, the busiest first. */
  getClients(options: Pick<InspectionOptions, 'limit'> = {}): Promise<Clients> {
    return clients(this.#link, options)
  }

  /** The findings of `check`, and whether each node answers. */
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

  /** The overview of `ringcache status`, with the version of each node and the progress of a rebalance. */
  getStatus(): Promise<ClusterStatus> {
    return clusterStatus(this.#link)
  }

  /** The problems of the cluster, the most severe first. */
  check(): Promise<ClusterCheckReply> {
    return this.#link.nodes.any().clusterCheck({})
  }

  /**
   * Whether any one node can stop now without a loss or an outage. With `wait`, it resolves once that is so, and rejects
   * with TIMEOUT if the cluster makes no progress towards that.
   */
  async checkSafe(options: WaitOptions<ClusterSafeReply> = {}): Promise<ClusterSafeReply> {
    checkOptionTypes(options, 'checkSafe')
    warnOfUnknown(options, WAIT_OPTIONS, 'checkSafe')
    const ask = (): Promise<ClusterSafeReply> => this.#link.nodes.any().clusterSafe({})
    const patience = new Patience(this.#link, options.signal)
    for (let answer = await ask(); ; answer = await patience.ask(ask)) {
      if (answer.safe || !options.wait) return answer
      options.onProgress?.(answer, patience.causes)
      await patience.pause(SAFE_POLL_MS, answer.reasons.join('\n'))
    }
  }

  /** Compares all entries among their replicas, values included, while the cluster serves. It changes nothing. */
  verify(options: VerifyOptions = {}): Promise<VerifiedReplicas> {
    return verify(this.#link, options)
  }

  /** The latest events of all nodes. */
  async getEvents(options: EventOptions = {}): Promise<Events> {
    const first = await followEvents(this.#link, options).next()
    return first.value ?? { events: [], missing: [] }
  }

  /** Yields the latest events, and then once a second the new ones, if any. It goes on through outages. */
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
   * Hands the primaries of `from` over to `to`, and by default waits for that. Partitions of which `to` has no copy go to
   * another of their replicas, so no data moves. `from` gets no primaries until `failbackNode`. Both are ids or addresses.
   */
  failoverNode(from: string, to: string, options: WaitOptions<FailoverReply> = {}): Promise<FailoverResult> {
    return failover(this.#link, { action: 'START', from, to }, options)
  }

  /** Undoes a failover, and by default waits until the node has its primaries again. */
  failbackNode(node: string, options: WaitOptions<FailoverReply> = {}): Promise<FailoverResult> {
    return failover(this.#link, { action: 'UNDO', from: node, to: '' }, options)
  }

  /** Moves all data off a node, which remains a member. */
  drainNode(nodeId: string, options: LeaveOptions = {}): Promise<NodeViewMessage | undefined> {
    return leave(this.#link, 'drainNode', nodeId, options)
  }

  /** Moves all data off a node and removes it. Returns undefined once it has left. */
  decommissionNode(nodeId: string, options: LeaveOptions = {}): Promise<NodeViewMessage | undefined> {
    return leave(this.#link, 'decommissionNode', nodeId, options)
  }

  /** Removes a failed node that will not return. */
  async removeNode(nodeId: string): Promise<void> {
    await this.#link.nodes.any().removeNode({ nodeId })
  }

  /** Moves partitions until each node has its share, and ends a pause. Failovers stay in force. */
  rebalance(options: RebalanceOptions = {}): Promise<RebalanceReply> {
    return rebalance(this.#link, options)
  }

  /** No new moves start, but repairs continue. */
  pauseRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'PAUSE', includeDrained: false })
  }

  resumeRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'RESUME', includeDrained: false })
  }

  /**
   * Data moves back to where it was before the last change of the nodes. That holds even if its rebalance ended long ago,
   * so the call may drain the node that joined last. `getStatus` shows whether a rebalance is running.
   */
  cancelRebalance(): Promise<RebalanceReply> {
    return this.#link.nodes.any().rebalance({ action: 'CANCEL', includeDrained: false })
  }

  /** Restarts partitions that lost too many replicas from the remaining data. */
  async recover(options: { readonly acceptLoss: true }): Promise<RecoverReply> {
    warnOfUnknown(options, ['acceptLoss'], 'recover')
    if (options?.acceptLoss !== true)
      throw invalidArgument(
        'recover loses the writes that only the lost replicas held: give { acceptLoss: true }',
      )
    return this.#link.nodes.any().recover({})
  }

  /**
   * Lets the nodes that answer continue without the majority of the voters, and shuts out the others for good. Make sure
   * that those are stopped. With `dryRun` it only reports what it would do.
   */
  async forceRecovery(
    options: { readonly acceptLoss: true } | { readonly dryRun: true },
  ): Promise<ForceRecoveryReply> {
    checkOptionTypes(options ?? {}, 'forceRecovery')
    warnOfUnknown(options, ['acceptLoss', 'dryRun'], 'forceRecovery')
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
