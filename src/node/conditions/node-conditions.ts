/**
 * Some problems are visible only to the node that has them: an unwritable disk, two processes with one node id, a cut
 * link, or the reason why a start or a rebalance waits. This module reports them to other nodes on request, and gathers
 * the reports of the other nodes (R163, R164).
 *
 * Nothing is sent until somebody asks.
 */

import type { Topic } from '../../control/node-calls.ts'
import { type Finding, messageOf } from '../../control/rebalance/findings.ts'
import { checkMoves } from '../../control/rebalance/move-check.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import * as is from '../../kernel/shapes.ts'
import type { StartObstacle } from '../../kernel/start-obstacle.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import { isUp, type NodeIndex, type Topology } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import {
  type ConditionReport,
  type ConditionReports,
  checkDangers,
  checkProxies,
  checkStarts,
  type RefusingProxy,
} from './condition-findings.ts'
import type { DiskWatch } from './disk-watch.ts'
import { DuplicateWatch } from './duplicate-watch.ts'
import { isStray, refusalFindings, startObstacle, strayFindings } from './start-obstacle.ts'

const CONDITION_TOPIC: Topic<{ probe: boolean }, ConditionReport> = {
  name: 'condition',
  request: { probe: is.flag },
  reply: {
    diskFailure: is.optional(is.text),
    obstacle: is.optional(is.text),
    duplicates: is.listOf(is.recordOf({ nodeId: is.text, addresses: is.texts })),
    unheard: is.texts,
    unsteady: is.texts,
    proxies: is.optional(
      is.listOf(is.recordOf({ host: is.text, commands: is.texts, reason: is.optional(is.text) })),
    ),
  },
}
const PROXIES_MAX = 100
const TIMEOUT_MS = 1000
/** The timeout of a report without a disk probe. It is short, because many commands wait for it through `status`. */
const QUICK_TIMEOUT_MS = 300
/** How long a report waits for the probe of the disk. If the probe takes longer, a later report has its result. */
const PROBE_WAIT_MS = 500
/** A peer that is silent for this long is reported. The time exceeds the pauses that are usual on shared machines. */
const SILENT_MS = 5000
/** A firewall may block only the connections that this node opens. Their longest attempt takes 8 s. */
const UNLINKED_MS = 9000
/** A rebalance without a commit for this long is reported, even if no cause is known. */
const STANDSTILL_MS = 6000
/** If a topology change takes longer than this, the node asks the voters whether their disks can be written. */
const SLOW_DECISION_MS = 1500

export class NodeConditions implements NodeModule {
  readonly disk: DiskWatch
  readonly processes: DuplicateWatch
  readonly #node: NodeContext
  readonly #isLoading: () => boolean
  readonly #unlinkedMs: (node: NodeIndex) => number
  readonly #proxies: () => RefusingProxy[]
  #adoptedMs = 0

  /** @param unlinkedMs returns for how long this node has failed to open its replication stream to a member */
  constructor(
    node: NodeContext,
    disk: DiskWatch,
    isLoading: () => boolean,
    unlinkedMs: (node: NodeIndex) => number,
    proxies: () => RefusingProxy[],
  ) {
    this.#proxies = proxies
    this.#unlinkedMs = unlinkedMs
    this.#node = node
    this.disk = disk
    this.processes = new DuplicateWatch(node.ports.clock)
    this.#isLoading = isLoading
  }

  /** Why this process cannot serve. Undefined while it is a member and reaches a majority of the voters. */
  get obstacle(): StartObstacle | undefined {
    return startObstacle(this.#node, this.#isLoading())
  }

  start(): void {
    this.#node.control.calls.serve(CONDITION_TOPIC, async ({ probe }) => {
      if (probe) await this.#probeDisk()
      return this.#report()
    })
  }

  onTopology(): void {
    this.#adoptedMs = this.#node.ports.clock.monotonicMs()
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_disk_writable', Number(this.disk.failure === undefined))
    families.set('ringcache_nodes_duplicated', this.processes.duplicates.length)
    families.set('ringcache_proxies_refusing', this.#proxies().length)
    families.set('ringcache_links_cut', this.#silentPeers().filter(this.#createAlivePredicate()).length)
  }

  /** Gathers the findings of all nodes, each of which first tests its disk. */
  async findings(topology: Topology): Promise<Finding[]> {
    if (isStray(this.#node)) return strayFindings(this.#node)
    const { control, options, ports } = this.#node
    const ids = topology.nodes.flatMap(({ nodeId, state }) => (state === 'gone' ? [] : nodeId))
    const reports = await this.#gather([...ids, options.nodeId], true)
    const isStill = ports.clock.monotonicMs() - this.#adoptedMs >= STANDSTILL_MS
    const dangers = [
      ...checkDangers(topology, reports, this.#createAlivePredicate()),
      ...refusalFindings(this.#node, topology),
    ]
    // Without a majority, no node serves and nothing moves. The finding `voters-lost` already explains both.
    if (!control.hasMajority && !control.isRemoved) return dangers
    const unsteady = [...reports.values()].flatMap((report) => report.unsteady)
    return [
      ...dangers,
      ...checkStarts(reports),
      ...checkProxies(reports),
      ...checkMoves(topology, { unsteady, isStill }),
    ]
  }

  /**
   * Gathers the findings that endanger the next failover.
   * @param probe whether the nodes test their disks first
   * @param nodesToAsk defaults to all nodes. A periodic check passes only the voters, to limit the traffic.
   */
  async dangers(
    topology: Topology,
    probe: boolean,
    nodesToAsk: readonly { readonly nodeId: string }[] = topology.nodes,
  ): Promise<Finding[]> {
    if (isStray(this.#node)) return strayFindings(this.#node)
    const isAlive = this.#createAlivePredicate()
    const ids = nodesToAsk.map(({ nodeId }) => nodeId).filter(isAlive)
    return checkDangers(topology, await this.#gather(ids, probe), isAlive)
  }

  /**
   * Waits for the voters to decide on a topology change.
   * @throws CacheError OUTCOME_UNKNOWN as soon as it is known that too few voters can write to their disks
   */
  async awaitDecision<Result>(decision: Promise<Result>): Promise<Result> {
    const { control, ports } = this.#node
    let timer: Timer | undefined
    let isSettled = false
    const diskFailure = new Promise<never>((_, reject) => {
      const checkVoterDisks = async (): Promise<void> => {
        const { topology } = control
        const dangers = topology === undefined ? [] : await this.dangers(topology, false, topology.voters)
        const cause = dangers.find(({ code }) => code === 'voters-unwritable')
        if (cause !== undefined)
          reject(new CacheError('OUTCOME_UNKNOWN', `${messageOf(cause)}. The change may still be made then`))
        else if (!isSettled) scheduleCheck()
      }
      const scheduleCheck = (): void => {
        timer = ports.scheduler.after(SLOW_DECISION_MS, () => void checkVoterDisks().catch(reject))
      }
      scheduleCheck()
    })
    try {
      return await Promise.race([decision, diskFailure])
    } finally {
      isSettled = true
      timer?.cancel()
    }
  }

  /** The reports of the nodes that answer in time. */
  async #gather(nodeIds: readonly string[], probe: boolean): Promise<ConditionReports> {
    const options = { timeoutMs: probe ? TIMEOUT_MS : QUICK_TIMEOUT_MS }
    const answers = await Promise.all(
      [...new Set(nodeIds)].sort().map(async (nodeId) => {
        const reply = await this.#node.control.calls
          .call(nodeId, CONDITION_TOPIC, { probe }, options)
          .catch(() => undefined)
        return reply === undefined ? [] : [[nodeId, reply] as const]
      }),
    )
    return new Map(answers.flat())
  }

  #probeDisk(): Promise<void> {
    return new Promise((resolve) => {
      const timer = this.#node.ports.scheduler.after(PROBE_WAIT_MS, resolve)
      void this.disk.probe().then(() => {
        timer.cancel()
        resolve()
      })
    })
  }

  #report(): ConditionReport {
    return {
      diskFailure: this.disk.failure,
      obstacle: this.obstacle?.reason,
      duplicates: this.processes.duplicates,
      unheard: this.#silentPeers(),
      proxies: this.#proxies().slice(0, PROXIES_MAX),
      unsteady: this.#oftenSilentPeers(),
    }
  }

  #silentPeers(): string[] {
    const { dataPlane, ports } = this.#node
    const nowMs = ports.clock.monotonicMs()
    return this.#peers(
      (node) =>
        (dataPlane?.replicator.peerActivity.silentMs(node, nowMs) ?? 0) >= SILENT_MS ||
        this.#unlinkedMs(node) >= UNLINKED_MS,
    )
  }

  #oftenSilentPeers(): string[] {
    const { dataPlane, ports } = this.#node
    const nowMs = ports.clock.monotonicMs()
    return this.#peers((node) => dataPlane?.replicator.peerActivity.isOftenSilent(node, nowMs) === true)
  }

  /** The ids of the other members that match. The list is empty if this process is not a member. */
  #peers(matches: (node: NodeIndex) => boolean): string[] {
    const { topology, self } = this.#node.control
    if (topology === undefined || !isUp(topology.nodes[self]?.state)) return []
    return topology.nodes.flatMap(({ nodeId, state }, node) =>
      node !== self && isUp(state) && matches(node) ? nodeId : [],
    )
  }

  #createAlivePredicate(): (nodeId: string) => boolean {
    const alive = this.#node.admin.members().filter(({ liveness }) => liveness === 'alive')
    return (nodeId) => alive.some((member) => member.nodeId === nodeId)
  }
}
