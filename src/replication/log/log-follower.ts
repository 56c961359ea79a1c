/**
 * Applies another node's log to replicas of this node, in order, and adds it to the backlog. Followers use it for the
 * log they receive, new primaries for the tail they fetch.
 *
 * Invariant: the backlog holds the newest records of a replica's log, as at the primary, so that this node can supply
 * others when it becomes primary.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LargeValueReceiver } from '../large-values/large-value-receiver.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import { brokenInvariant } from '../state/invariant.ts'
import type { NodeState } from '../state/node-state.ts'
import { forgetEarlierIds } from '../state/replicas/earlier-ids.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { Applier } from './applier.ts'
import { FrameDelay } from './frame-delay.ts'
import type { ReplicationLog } from './replication-log.ts'

/** Followers keep outcomes longer than the primary. Else a session's counters could arrive without its watermark. */
export const SESSION_GRACE_MS = 30_000

export interface LogFollowerParts extends NodeState {
  readonly applier: Applier
  readonly largeValues: LargeValueReceiver
  readonly log: ReplicationLog
}

/**
 * - `gap`: the record is not the next one.
 * - `notStaged`: its large value has not arrived.
 * - `full`: memory is full.
 * - `later`: this node does not know its region yet.
 */
export type FollowResult = 'applied' | 'repeated' | 'gap' | 'notStaged' | 'full' | 'later'

export class LogFollower {
  readonly #parts: LogFollowerParts
  /** By sending node. They outlast a stream, since the first frame of the next one can be late, too. */
  readonly #delays: (FrameDelay | undefined)[] = []

  constructor(parts: LogFollowerParts) {
    this.#parts = parts
  }

  /** Notes the time at which `node` sent a frame, before the frame is handled. */
  arrived(node: NodeIndex, sentMs: number): void {
    this.#delayOf(node).arrived(sentMs, this.#parts.clock.monotonicMs())
  }

  /**
   * Handles a frame without records: all partitions whose primary is `node` have reached `timeMs`. This applies only
   * right after a sync session began. Later the node may no longer be primary, and its time may not include the
   * partition.
   */
  heard(node: NodeIndex, timeMs: number): void {
    const { lateClocks } = this.#parts.replicas
    if (lateClocks.size === 0 || this.#delayOf(node).isLate) return
    const nowMs = this.#parts.clock.monotonicMs()
    for (const replica of lateClocks) {
      if (replica.primary !== node) continue
      lateClocks.delete(replica)
      replica.clock.heard(timeMs, nowMs)
    }
  }

  /**
   * @param clockMs time that the partition's clock has reached
   * @param carried the value that arrived with the record's frame
   * @throws CacheError PROTOCOL_ERROR when the effect is malformed.
   */
  apply(
    replica: Replica,
    from: NodeIndex,
    bytes: Uint8Array,
    start: number,
    end: number,
    versionEpoch: number,
    sequence: number,
    clockMs: number,
    carried?: StagedValue,
  ): FollowResult {
    const { role } = replica
    if (role === 'primary' || role === 'kept')
      throw brokenInvariant(`a replica in the role ${role} followed another log`, replica.partition)
    if (sequence <= replica.lastSequence) return 'repeated'
    if (sequence !== replica.lastSequence + 1) return 'gap'
    const { applier, largeValues, clock } = this.#parts
    const nowMs = clock.monotonicMs()
    const stageId = applier.stageOf(bytes, start, end)
    const staged = stageId >= 0 ? largeValues.peek(from, stageId) : undefined
    const large = carried?.stageId === stageId ? carried.value : staged
    if (stageId >= 0 && large === undefined) return 'notStaged'
    forgetEarlierIds(replica, this.#parts.operations)
    try {
      applier.apply(
        replica,
        bytes,
        start,
        end,
        versionEpoch,
        sequence,
        nowMs + SESSION_GRACE_MS,
        large === undefined ? undefined : () => large,
      )
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      if (error.code === 'OVERLOADED') return 'full'
      if (error.code === 'UNKNOWN_REGION') return 'later'
      throw error
    }
    replica.appended(versionEpoch)
    const { orderedMs, latestMs } = applier
    // Records fetched for a takeover may have been ordered a while ago.
    if (role === 'taking-over') replica.clock.reach(Math.max(clockMs, latestMs), nowMs)
    else if (orderedMs > 0) this.#delayOf(from).setClock(replica, Math.max(clockMs, orderedMs), nowMs)
    else replica.clock.heard(Math.max(clockMs, latestMs), nowMs)
    this.#parts.log.followed(replica, bytes, start, end, versionEpoch, large)
    if (stageId >= 0) largeValues.take(from, stageId)
    return 'applied'
  }

  #delayOf(node: NodeIndex): FrameDelay {
    this.#delays[node] ??= new FrameDelay(node)
    return this.#delays[node]
  }
}
