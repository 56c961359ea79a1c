/**
 * Decides which failures this node proposes as changes of the topology. A verdict of gossip is the view of one node. It
 * becomes a proposal only under these rules:
 *
 * - A process that is certainly dead, or has left, is reported at once.
 * - A process that is only silent is reported after a delay, in which it can refute the verdict. The reporting node
 *   must be up, and must have had unbroken contact with a majority of the voters for a while. Otherwise a node that was
 *   cut off, and so considers all others dead, would report them as soon as the network heals.
 * - A voter never approves the failure of a process that it sees alive, no matter which node proposes it.
 * - A process that was readmitted to the topology has shown that it is alive. Earlier verdicts no longer count, neither
 *   for a report nor for a vote: a new verdict or a proof is required. (Gossip also starts to judge it again: see
 *   membership.ts.)
 */

import { SELF_FENCING_AFTER_MS } from '../kernel/timing/failure-times.ts'
import type { Liveness, LivenessVerdict } from '../membership/liveness.ts'
import type { ProcessName, TopologyChange } from '../topology/changes.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'

/**
 * Contact with the voters counts as lost if no round was answered for this long. The time counts from the arrival of
 * the answers, so that a long round trip does not look like a gap.
 */
const CONTACT_GAP_MS = 2000
/** How long contact must last before silent nodes are reported. By then, gossip has corrected its wrong verdicts. */
const CONTACT_STEADY_MS = 1500

/**
 * Marks a process that has failed once, so that the old verdict of gossip is ignored after its readmission. With
 * `judged`, gossip still holds the old verdict. With `doubted`, gossip only suspects the process, so its next verdict
 * is new and counts. The mark is removed at that verdict, or when the process is seen alive.
 */
type OldVerdict = 'judged' | 'doubted'

export class FailureReports {
  readonly #liveness: Liveness
  readonly #refutationWaitMs: number
  /** Start of the current contact without a gap. */
  #contactSinceMs: number | undefined
  /** The last contact, and when it became known. */
  #renewal = { contactMs: Number.NEGATIVE_INFINITY, knownMs: Number.NEGATIVE_INFINITY }
  /** When this node declared a process dead without proof. */
  readonly #deadSinceMs = new Map<string, number>()
  readonly #oldVerdicts = new Map<string, OldVerdict>()

  /**
   * @param refutationWaitMs how long a process must count as dead before it is reported. A live process refutes a wrong
   * verdict within one or two rounds of gossip.
   */
  constructor(liveness: Liveness, refutationWaitMs: number) {
    this.#refutationWaitMs = refutationWaitMs
    this.#liveness = liveness
  }

  /**
   * Tracks whether the contact with the voters has gaps. Call it on each tick.
   * @param contactMs time of the last confirmed contact with a majority of the voters
   */
  observe(contactMs: number, nowMs: number): void {
    if (contactMs > this.#renewal.contactMs) this.#renewal = { contactMs, knownMs: nowMs }
    const isLost = nowMs - this.#renewal.knownMs > CONTACT_GAP_MS || nowMs - contactMs > SELF_FENCING_AFTER_MS
    if (isLost) this.#contactSinceMs = undefined
    else this.#contactSinceMs ??= nowMs
  }

  /**
   * The failures to propose now.
   * @param self this process's index in the topology
   */
  reports(topology: Topology, self: NodeIndex, nowMs: number): TopologyChange[] {
    this.#trackVerdicts(topology, nowMs)
    if (!isUp(topology.nodes[self]?.state)) return []
    return topology.nodes.flatMap(({ nodeId, incarnation, state }, index): TopologyChange[] => {
      if (index === self || !isUp(state)) return []
      const process = { nodeId, incarnation }
      return this.#isReportable(process, nowMs) ? [{ kind: 'NodeFailed', process }] : []
    })
  }

  /** Whether this node, as a voter, supports the change. */
  approves(change: TopologyChange): boolean {
    if (change.kind !== 'NodeFailed') return true
    const { process } = change
    if (this.#hasCertainlyStopped(process)) return true
    return !this.#oldVerdicts.has(keyOf(process)) && this.#verdict(process) !== 'alive'
  }

  #trackVerdicts(topology: Topology, nowMs: number): void {
    const memberKeys = new Set<string>()
    for (const process of topology.nodes) {
      if (process.state === 'gone') continue
      const key = keyOf(process)
      memberKeys.add(key)
      const verdict = this.#verdict(process)
      this.#noteOldVerdict(key, isUp(process.state), verdict)
      if (verdict !== 'dead' || this.#oldVerdicts.has(key)) this.#deadSinceMs.delete(key)
      else if (!this.#deadSinceMs.has(key)) this.#deadSinceMs.set(key, nowMs)
    }
    for (const table of [this.#deadSinceMs, this.#oldVerdicts])
      for (const key of table.keys()) if (!memberKeys.has(key)) table.delete(key)
  }

  #noteOldVerdict(key: string, isMemberUp: boolean, verdict: LivenessVerdict): void {
    const oldVerdict = this.#oldVerdicts.get(key)
    if (!isMemberUp) this.#oldVerdicts.set(key, 'judged')
    else if (oldVerdict === undefined) return
    else if (verdict === 'suspect') this.#oldVerdicts.set(key, 'doubted')
    else if (verdict === 'alive' || oldVerdict === 'doubted') this.#oldVerdicts.delete(key)
  }

  #verdict({ nodeId, incarnation }: ProcessName): LivenessVerdict {
    return this.#liveness.verdict(nodeId, incarnation)
  }

  /** Whether the process has certainly stopped serving, whatever the earlier verdicts: no wait is needed. */
  #hasCertainlyStopped(process: ProcessName): boolean {
    return (
      this.#verdict(process) === 'left' || this.#liveness.isProvenDead(process.nodeId, process.incarnation)
    )
  }

  #isReportable(process: ProcessName, nowMs: number): boolean {
    if (this.#hasCertainlyStopped(process)) return true
    const contactMs = this.#contactSinceMs
    const deadSinceMs = this.#deadSinceMs.get(keyOf(process))
    if (contactMs === undefined || deadSinceMs === undefined) return false
    return nowMs - contactMs >= CONTACT_STEADY_MS && nowMs - deadSinceMs >= this.#refutationWaitMs
  }
}

function keyOf({ nodeId, incarnation }: ProcessName): string {
  return `${nodeId}/${incarnation}`
}
