/**
 * The coordinator is the voter that leads topology changes. This class finds the changes that it makes unasked:
 *
 * - It keeps the number of voters at its target.
 * - It moves partitions to where the ring places them (rebalance-driver.ts).
 * - It removes members that are down from in-sync sets that have become valid without them.
 * - It restarts partitions that have lost too many replicas, if the policy allows it
 *   (docs/internals/replication/recovery.md, "Loss of a majority"). Such a start-over continues from the best copy that
 *   is left.
 * - It raises the feature level once all nodes support a higher one.
 *
 * An in-sync set is *valid* if it has enough members left to be sure to hold every acknowledged write
 * (topology/validity.ts).
 */

import type { Clock } from '../kernel/clock.ts'
import type { Liveness } from '../membership/liveness.ts'
import type { NodeAt, ProcessName, StartOver, TopologyChange } from '../topology/changes.ts'
import { waitingFor } from '../topology/kept-partitions.ts'
import { groupOfPartition } from '../topology/placement/groups.ts'
import { isUp, type NodeIndex, type PartitionRecord, type Topology } from '../topology/topology.ts'
import { isBlocked, lacksValidSet, setsToHold, validInSync } from '../topology/validity.ts'
import { nextVoterChange } from '../topology/voters.ts'
import type { CopyPositions } from './copy-positions.ts'
import { LateNodes } from './late-nodes.ts'
import { type LevelsOf, LevelWatch } from './level-watch.ts'
import type { NodeOptions } from './node-options.ts'
import { majorityStays, type NodePhases } from './node-phases.ts'
import { RebalanceDriver } from './rebalance/rebalance-driver.ts'

/** A failed voter keeps its vote for this long: it may return with its disk. */
const REPLACE_VOTER_MS = 30_000
/** Time to wait for members that may still return. */
const MEMBER_RETURN_WAIT_MS = 10_000
const CHECK_INTERVAL_MS = 100
/** How long the result of asking all nodes for their copies stays valid. */
const SURVEY_VALID_MS = 1000

/** One round of asking all nodes which copies of partitions they hold. */
interface Survey {
  readonly nodes: Topology['nodes']
  readonly begunMs: number
  readonly endedMs: number
  /** Whether every process that may still run has answered. */
  readonly isComplete: boolean
  /** Whether a process has not answered that has just joined, and whose stream may not be open yet. */
  readonly lacksNewcomer: boolean
}

/** What this node knows about other nodes from its own streams to them. */
export interface PeerView {
  /** Whether a stream to any process of the node is open. */
  isLinked(nodeId: string): boolean
  /** Whether the node has shown no sign of life for a second. */
  isHung(nodeId: string): boolean
  /** Whether a stream to exactly this process is open. By default, every process counts as connected. */
  runs?(process: ProcessName): boolean
  /** Whether a majority of the voters answers. By default, it does. */
  hasMajority?(): boolean
  /** Tells which nodes are stopping or loading snapshots. By default, none is. */
  readonly phases?: Pick<NodePhases, 'isStopping' | 'handoffTargetsOf' | 'isAnyLoading'>
}

export class CoordinatorTasks {
  readonly #options: NodeOptions
  readonly #clock: Clock
  readonly #liveness: Liveness
  readonly #positions: CopyPositions
  readonly #contacts: PeerView
  readonly #rebalance: RebalanceDriver
  readonly #levels: LevelWatch
  readonly #lateNodes: LateNodes
  /** When each voter's node was first seen as failed. */
  readonly #voterFailedSinceMs = new Map<string, number>()
  /** When each partition was first seen without a valid in-sync set. */
  readonly #invalidSinceMs = new Map<number, number>()
  /** Since when each running process of the topology is seen as up, by incarnation. */
  #upSinceMs: ReadonlyMap<string, number> = new Map()
  #observedEpoch: number | undefined
  #checkedMs = Number.NEGATIVE_INFINITY
  #checkedEpoch = 0
  /** The last topology in which every partition had a valid in-sync set. */
  #lastValidTopology: Topology | undefined
  /** The last topology in which no member waited to be removed. */
  #lastPrunedTopology: Topology | undefined
  #survey: Survey | 'running' | undefined

  /**
   * @param levelsOf the feature levels a process announced
   */
  constructor(
    options: NodeOptions,
    clock: Clock,
    liveness: Liveness,
    positions: CopyPositions,
    contacts: PeerView,
    levelsOf: LevelsOf,
  ) {
    this.#options = options
    this.#positions = positions
    this.#contacts = contacts
    this.#clock = clock
    this.#liveness = liveness
    this.#rebalance = new RebalanceDriver(options.rebalance)
    this.#levels = new LevelWatch(levelsOf)
    this.#lateNodes = new LateNodes(positions)
  }

  /** Follows the states of the nodes. Every node calls this on each tick, because any may become the coordinator. */
  observe(topology: Topology): void {
    if (topology.epoch === this.#observedEpoch) return
    this.#observedEpoch = topology.epoch
    this.#lateNodes.observe(topology)
    const nowMs = this.#clock.monotonicMs()
    this.#upSinceMs = new Map(
      topology.nodes
        .filter(({ state }) => isUp(state))
        .map(({ incarnation }) => [incarnation, this.#upSinceMs.get(incarnation) ?? nowMs]),
    )
  }

  /** Returns the changes to propose now. The coordinator calls this on each tick. */
  changes(topology: Topology): TopologyChange[] {
    const nowMs = this.#clock.monotonicMs()
    if (topology.epoch === this.#checkedEpoch && nowMs - this.#checkedMs < CHECK_INTERVAL_MS) return []
    this.#checkedMs = nowMs
    this.#checkedEpoch = topology.epoch
    const changes: TopologyChange[] = []
    const stopping = topology.nodes.flatMap((node, index) =>
      node.state !== 'gone' && this.#contacts.phases?.isStopping(node) === true ? index : [],
    )
    // If no majority stays, the whole cluster is stopping. Its partitions will be restored from snapshots, which a
    // start-over now would make outdated.
    const isClusterStopping =
      stopping.length > 0 && !majorityStays(topology, (node) => stopping.includes(node))
    const voter = isClusterStopping ? undefined : this.#voterChange(topology, nowMs)
    if (voter !== undefined) changes.push(voter)
    const levelChange = this.#levels.dueChange(topology, nowMs)
    if (levelChange !== undefined) changes.push(levelChange)
    const members = topology === this.#lastPrunedTopology ? [] : removableMembers(topology)
    if (members.length > 0) changes.push({ kind: 'SilentRemoved', members })
    else this.#lastPrunedTopology = topology
    if (!isClusterStopping) changes.push(...this.#startOverChanges(topology, nowMs))
    const isAlive = (nodeId: string, incarnation: string): boolean =>
      // A silent node gets no new replicas, because copying would stall although another node could take them (R68).
      this.#liveness.verdict(nodeId, incarnation) === 'alive' && !this.#contacts.isHung(nodeId)
    const nodes = isClusterStopping ? [] : stopping
    const handoffTargets = nodes.flatMap(
      (node) => this.#contacts.phases?.handoffTargetsOf(topology.nodes[node]) ?? [],
    )
    changes.push(...this.#rebalance.changes(topology, isAlive, nowMs, { nodes, handoffTargets }))
    return changes
  }

  #voterChange(topology: Topology, nowMs: number): TopologyChange | undefined {
    const failed = new Set<string>()
    for (const voter of topology.voters) {
      const node = topology.nodes.find(
        (member) => member.nodeId === voter.nodeId && member.state === 'failed',
      )
      if (node === undefined) continue
      failed.add(voter.nodeId)
      if (!this.#voterFailedSinceMs.has(voter.nodeId)) this.#voterFailedSinceMs.set(voter.nodeId, nowMs)
    }
    for (const nodeId of this.#voterFailedSinceMs.keys())
      if (!failed.has(nodeId)) this.#voterFailedSinceMs.delete(nodeId)
    return nextVoterChange(topology, (voter) => {
      const sinceMs = this.#voterFailedSinceMs.get(voter.nodeId)
      return sinceMs !== undefined && nowMs - sinceMs >= REPLACE_VOTER_MS
    })
  }

  #startOverChanges(topology: Topology, nowMs: number): TopologyChange[] {
    this.#positions.dropDeparted(topology)
    if (this.#options.onMajorityLoss === 'block' || topology === this.#lastValidTopology) return []
    // The first node of a restart may run alone for long. That must not use up the waits for the other nodes' snapshots.
    if (this.#options.snapshots !== undefined && this.#contacts.hasMajority?.() === false) {
      this.#invalidSinceMs.clear()
      return []
    }
    const partitions: StartOver[] = []
    const invalidPartitions = new Set<number>()
    const primaryCounts = new Array<number>(topology.nodes.length).fill(0)
    for (const { primary } of topology.partitions) primaryCounts[primary] = (primaryCounts[primary] ?? 0) + 1
    const partitionsAwaitingNode = new Set(topology.nodes.flatMap((node) => waitingFor(topology, node)))
    let positionsWaitMs: number | undefined
    let needsSurvey = false
    topology.partitions.forEach((partition, p) => {
      if (!lacksValidSet(topology, partition)) return
      invalidPartitions.add(p)
      const sinceMs = this.#invalidSinceMs.get(p) ?? nowMs
      this.#invalidSinceMs.set(p, sinceMs)
      // Give the partition time to recover by itself: a serving primary removes lost members, and failed members may
      // return. The time is limited, because a new primary could wait forever for those members before it serves.
      const mustWait = !isBlocked(topology, partition) || mayReturn(topology, partition, this.#liveness)
      if (mustWait && nowMs - sinceMs < MEMBER_RETURN_WAIT_MS) return
      if (survivorsOf(topology, partition).length === 0) {
        if (partitionsAwaitingNode.has(p)) return
        positionsWaitMs ??=
          this.#options.snapshots === undefined
            ? 0
            : this.#positions.waitMs(topology, this.#contacts.isLinked)
        // A node that is loading may have the best copy, so the waits begin only when the last node has finished.
        if (positionsWaitMs > 0 && this.#contacts.phases?.isAnyLoading === true) {
          this.#invalidSinceMs.set(p, nowMs)
          return
        }
        if (nowMs - sinceMs < positionsWaitMs) return
        if (!this.#hasCurrentSurvey(topology, sinceMs, nowMs)) {
          needsSurvey = true
          return
        }
      }
      const start = chooseStartOver(topology, p, primaryCounts, this.#positions)
      if (
        start === undefined ||
        (nowMs - sinceMs < MEMBER_RETURN_WAIT_MS && this.#mayHaveStopped(topology, start.node))
      )
        return
      primaryCounts[start.node] = (primaryCounts[start.node] ?? 0) + 1
      partitions.push(start)
    })
    for (const p of this.#invalidSinceMs.keys()) if (!invalidPartitions.has(p)) this.#invalidSinceMs.delete(p)
    if (invalidPartitions.size === 0) this.#lastValidTopology = topology
    if (needsSurvey && this.#survey !== 'running') void this.#surveyCopies(topology, nowMs)
    const withoutSurvivor = partitions.flatMap(({ partition, from }) => (from === undefined ? [] : partition))
    const waits = this.#lateNodes.changes(topology, withoutSurvivor)
    const waiting = new Set(waits.flatMap((wait) => wait.partitions))
    const due = partitions.filter(({ partition }) => !waiting.has(partition))
    return due.length === 0 ? waits : [...waits, { kind: 'Recovered', partitions: due }]
  }

  /**
   * Whether the process in the topology may have ended. After a restart of all nodes, the topology still names their
   * old processes, and a start-over on one of those would make the snapshots outdated.
   */
  #mayHaveStopped({ nodes }: Topology, node: NodeIndex): boolean {
    const process = nodes[node]
    return (
      this.#options.snapshots !== undefined &&
      process !== undefined &&
      this.#contacts.runs?.(process) === false
    )
  }

  /** Whether the last survey shows the best copy of a partition that has lacked a valid set since `sinceMs`. */
  #hasCurrentSurvey({ nodes }: Topology, sinceMs: number, nowMs: number): boolean {
    const survey = this.#survey
    if (typeof survey !== 'object' || survey.nodes !== nodes || survey.begunMs < sinceMs) return false
    return (
      nowMs - survey.endedMs < SURVEY_VALID_MS &&
      (survey.isComplete || (nowMs - sinceMs >= MEMBER_RETURN_WAIT_MS && !survey.lacksNewcomer))
    )
  }

  async #surveyCopies(topology: Topology, begunMs: number): Promise<void> {
    this.#survey = 'running'
    const missing = await this.#positions.survey(topology)
    const { nodes } = topology
    const isComplete = nodes.every(
      ({ nodeId, incarnation, state }) =>
        state === 'gone' ||
        (isUp(state) && !missing.includes(nodeId)) ||
        this.#liveness.isProvenDead(nodeId, incarnation),
    )
    const endedMs = this.#clock.monotonicMs()
    const lacksNewcomer = nodes.some(
      ({ nodeId, incarnation }) =>
        missing.includes(nodeId) &&
        endedMs - (this.#upSinceMs.get(incarnation) ?? Number.NEGATIVE_INFINITY) < MEMBER_RETURN_WAIT_MS,
    )
    this.#survey = { nodes, begunMs, endedMs, isComplete, lacksNewcomer }
    this.#checkedMs = Number.NEGATIVE_INFINITY
  }
}

/**
 * Finds the failed members that their in-sync sets no longer need (R149). A failed node stays in a set as long as the
 * set would be invalid without it. A later `Settled` change can end that need. The removal is a separate change,
 * because a stored vote for `Settled` must lead to the same topology in every release.
 */
function removableMembers(topology: Topology): NodeAt[] {
  const isNodeUp = (node: NodeIndex): boolean => isUp(topology.nodes[node]?.state)
  return topology.partitions.flatMap((record, partition) => {
    const { inSync, partitionEpoch } = record
    if (inSync.every(isNodeUp) || !validInSync(setsToHold(record), inSync.filter(isNodeUp))) return []
    return inSync.filter((node) => !isNodeUp(node)).map((node) => ({ partition, partitionEpoch, node }))
  })
}

/** Whether an absent member could return with its data. */
function mayReturn(topology: Topology, partition: PartitionRecord, liveness: Liveness): boolean {
  return partition.inSync.some((index) => {
    const node = topology.nodes[index]
    return (
      node !== undefined && node.state === 'failed' && !liveness.isProvenDead(node.nodeId, node.incarnation)
    )
  })
}

/**
 * The members that are up, from the latest in-sync set that has any. Members of earlier, unsettled sets still have
 * their data, for example after being wrongly declared failed. If the set's primary is up, only it is returned, because
 * it has the most data.
 */
function survivorsOf({ nodes }: Topology, { inSync, unsettled, primary }: PartitionRecord): NodeIndex[] {
  for (const set of [{ primary, members: inSync }, ...unsettled.toReversed()]) {
    const up = set.members.filter((index) => isUp(nodes[index]?.state))
    if (up.length > 0) return up.includes(set.primary) ? [set.primary] : up
  }
  return []
}

/**
 * Chooses the node on which a partition starts over. It prefers, in this order: the primary if it is up, another
 * survivor, the node with the newest complete copy, a node of the partition's group, the node with the fewest
 * partitions as primary.
 * @param primaryCounts number of partitions each node is primary of
 */
export function chooseStartOver(
  topology: Topology,
  partition: number,
  primaryCounts: readonly number[],
  positions: CopyPositions,
): StartOver | undefined {
  const record = topology.partitions[partition]
  if (record === undefined) return undefined
  const survivors = survivorsOf(topology, record)
  let candidates = survivors
  if (candidates.length === 0) {
    const active = topology.nodes.flatMap((node, index) => (node.state === 'active' ? [index] : []))
    const up = topology.nodes.flatMap((node, index) => (isUp(node.state) ? [index] : []))
    const holders = positions.newestHolders(topology, partition, up)
    const groupNodeIds = groupOfPartition(topology, partition)?.nodes ?? []
    const eligible = holders.length > 0 ? holders : active
    const eligibleInGroup = eligible.filter((index) =>
      groupNodeIds.some((nodeId) => nodeId === topology.nodes[index]?.nodeId),
    )
    candidates = eligibleInGroup.length > 0 ? eligibleInGroup : eligible
  }
  let best: NodeIndex | undefined
  for (const index of candidates) {
    if (best === undefined || (primaryCounts[index] ?? 0) < (primaryCounts[best] ?? 0)) best = index
  }
  if (best === undefined) return undefined
  const start = { partition, partitionEpoch: record.partitionEpoch, node: best }
  if (survivors.length > 0) return start
  const { epoch = 0, sequence = 0 } = positions.logEndOf(topology, partition, best) ?? {}
  return { ...start, from: { epoch, sequence } }
}
