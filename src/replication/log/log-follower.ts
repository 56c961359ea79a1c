/**
 * Applies another node's log records to the replicas of this node, in order, and adds them to the backlog (the buffer
 * of recent records). Followers use it for the records that they receive, and new primaries for those that they fetch.
 *
 * Invariant: a follower's backlog holds the newest records of each replica, like that of the primary, so that this node
 * can bring other replicas up to date when it becomes primary.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LargeValueReceiver } from '../large-values/large-value-receiver.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import { brokenInvariant } from '../state/invariant.ts'
import type { NodeState } from '../state/node-state.ts'
import { discardOldOutcomes } from '../state/replicas/earlier-ids.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { Applier } from './applier.ts'
import { FrameDelay } from './frame-delay.ts'
import type { ReplicationLog } from './replication-log.ts'

export interface LogFollowerParts extends NodeState {
  readonly applier: Applier
  readonly largeValues: LargeValueReceiver
  readonly log: ReplicationLog
}

/**
 * What happened to a record.
 * - `repeated`: it had been applied before.
 * - `gap`: earlier records are missing.
 * - `notStaged`: its large value has not arrived.
 * - `full`: memory is full.
 * - `later`: this node does not know its region yet.
 */
export type FollowResult = 'applied' | 'repeated' | 'gap' | 'notStaged' | 'full' | 'later'

export class LogFollower {
  readonly #parts: LogFollowerParts
  /**
   * The delay estimate of each sender. It outlives a stream, since the first frame of the next stream can be late too.
   */
  readonly #delays: (FrameDelay | undefined)[] = []

  constructor(parts: LogFollowerParts) {
    this.#parts = parts
  }

  /** Notes the time at which `node` sent a frame, before the frame is handled. */
  recordArrival(node: NodeIndex, sentMs: number): void {
    this.#delayOf(node).recordArrival(sentMs, this.#parts.clock.monotonicMs())
  }

  /**
   * Handles a frame without records, which says that the clocks of all partitions led by `node` have reached `timeMs`.
   * Only replicas that have just begun to copy their partition (`learnersWithLateClocks`) adopt this time. For other replicas,
   * `node` may no longer be the primary, so its time may not apply to them.
   */
  observeTime(node: NodeIndex, timeMs: number): void {
    const { learnersWithLateClocks } = this.#parts.replicas
    if (learnersWithLateClocks.size === 0 || this.#delayOf(node).isLate) return
    const nowMs = this.#parts.clock.monotonicMs()
    for (const replica of learnersWithLateClocks) {
      if (replica.primary !== node) continue
      learnersWithLateClocks.delete(replica)
      replica.clock.observeTime(timeMs, nowMs)
    }
  }

  /**
   * @param clockMs time that the partition's clock has reached
   * @param attachedValue the value that arrived with the record's frame
   * @throws CacheError PROTOCOL_ERROR when the effect is malformed.
   */
  apply(
    replica: Replica,
    sender: NodeIndex,
    bytes: Uint8Array,
    start: number,
    end: number,
    versionEpoch: number,
    sequence: number,
    clockMs: number,
    attachedValue?: StagedValue,
  ): FollowResult {
    const { role } = replica
    if (role === 'primary' || role === 'kept')
      throw brokenInvariant(`a replica in the role ${role} followed another log`, replica.partition)
    if (sequence <= replica.lastSequence) return 'repeated'
    if (sequence !== replica.lastSequence + 1) return 'gap'
    const { applier, largeValues, clock } = this.#parts
    const nowMs = clock.monotonicMs()
    const stageId = applier.stageOf(bytes, start, end)
    const stagedValue = stageId >= 0 ? largeValues.peek(sender, stageId) : undefined
    const largeValue = attachedValue?.stageId === stageId ? attachedValue.value : stagedValue
    if (stageId >= 0 && largeValue === undefined) return 'notStaged'
    discardOldOutcomes(replica, this.#parts.operations)
    try {
      applier.apply(
        replica,
        bytes,
        start,
        end,
        versionEpoch,
        sequence,
        nowMs,
        largeValue === undefined ? undefined : () => largeValue,
      )
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      if (error.code === 'OVERLOADED') return 'full'
      if (error.code === 'UNKNOWN_REGION') return 'later'
      throw error
    }
    replica.recordAppend(versionEpoch)
    const { loggedAtMs, latestMs } = applier
    // A node that is becoming primary fetches records that may be old, so their times are only a lower bound.
    if (role === 'taking-over') replica.clock.reach(Math.max(clockMs, latestMs), nowMs)
    else if (loggedAtMs > 0) this.#delayOf(sender).setClock(replica, Math.max(clockMs, loggedAtMs), nowMs)
    else replica.clock.observeTime(Math.max(clockMs, latestMs), nowMs)
    this.#parts.log.appendAsFollower(replica, bytes, start, end, versionEpoch, largeValue)
    if (stageId >= 0) largeValues.release(sender, stageId)
    return 'applied'
  }

  #delayOf(node: NodeIndex): FrameDelay {
    this.#delays[node] ??= new FrameDelay(node)
    return this.#delays[node]
  }
}
