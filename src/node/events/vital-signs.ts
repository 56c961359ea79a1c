/**
 * Watches this node four times a second: the lag of its event loop and of its replicas, its contact with the voters,
 * and its memory. Nothing here runs on the hot path.
 */

import { alignedMs } from '../../kernel/scheduler.ts'
import { LoopLag } from '../../membership/loop-lag.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { NodeContext } from '../node-context.ts'
import { reportEvent } from './report.ts'

export const VITALS_MS = 250
/** The metrics show the worst lag of this period. It is a usual scrape interval, so a short stall is not missed. */
const LAG_WINDOW_MS = 15_000
/**
 * The majority is reported as lost after this many checks. Counting checks instead of time gives a node that was itself
 * stalled the chance to reach the voters first.
 */
const LOST_AFTER_CHECKS = 8
/** Scanning all partitions is the most expensive part, so it is done only once in this many checks. */
const CHECKS_PER_SCAN = 4
/**
 * Memory pressure ends below this share of the watermark at which eviction begins. A full cache hovers around the
 * watermark, and would otherwise raise events all the time.
 */
const RELIEVED_SHARE = 0.9

export class VitalSigns {
  readonly #node: NodeContext
  readonly #loopLag = new LoopLag(LAG_WINDOW_MS)
  readonly #replicationLag = new LoopLag(LAG_WINDOW_MS)
  /**
   * The end of each partition's log at an earlier check. Until all followers acknowledge that position, the time since
   * that check is the replication lag.
   */
  readonly #unackedPositions = new Map<Replica, { sequence: number; epoch: number; atMs: number }>()
  #checkCount = 0
  #nextCheckMs: number | undefined
  #checksWithoutMajority = 0
  #hasMemoryPressure = false

  constructor(node: NodeContext) {
    this.#node = node
  }

  get hasMajority(): boolean {
    return this.#node.control.hasMajority
  }

  /** The worst recent lags, in seconds. */
  get lags(): { readonly eventLoopLag: number; readonly replicationLag: number } {
    const nowMs = this.#node.ports.clock.monotonicMs()
    const seconds = (lag: LoopLag): number => Math.round(lag.recent(nowMs)) / 1000
    return { eventLoopLag: seconds(this.#loopLag), replicationLag: seconds(this.#replicationLag) }
  }

  check(): void {
    const { clock, scheduler } = this.#node.ports
    const nowMs = clock.monotonicMs()
    this.#loopLag.note(nowMs - (this.#nextCheckMs ?? nowMs), nowMs)
    this.#checkReplicationLag(nowMs)
    this.#checkMajority()
    this.#checkMemory()
    this.#nextCheckMs = clock.monotonicMs() + alignedMs(scheduler, VITALS_MS)
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_event_loop_lag_seconds', this.lags.eventLoopLag)
    families.set('ringcache_replication_lag_seconds', this.lags.replicationLag)
    families.set('ringcache_majority_reached', Number(this.hasMajority))
  }

  #checkReplicationLag(nowMs: number): void {
    for (const [replica, { sequence, epoch, atMs }] of this.#unackedPositions) {
      if (replica.partitionEpoch === epoch && ackedSequenceOf(replica) < sequence)
        this.#replicationLag.note(nowMs - atMs, nowMs)
      else this.#unackedPositions.delete(replica)
    }
    if (this.#checkCount++ % CHECKS_PER_SCAN !== 0) return
    for (const replica of this.#node.dataPlane?.replicator.primaries ?? []) {
      const { lastSequence: sequence, partitionEpoch: epoch } = replica
      if (ackedSequenceOf(replica) < sequence && !this.#unackedPositions.has(replica))
        this.#unackedPositions.set(replica, { sequence, epoch, atMs: nowMs })
    }
  }

  #checkMajority(): void {
    const { control, options, ports } = this.#node
    const cause = 'voters'
    if (control.topology === undefined) return
    if (this.hasMajority) {
      if (this.#checksWithoutMajority >= LOST_AFTER_CHECKS)
        reportEvent(ports, 'majority.regained', { message: 'a majority of the voters answers again', cause })
      this.#checksWithoutMajority = 0
    } else if (++this.#checksWithoutMajority === LOST_AFTER_CHECKS) {
      const otherVoters = control.topology.voters
        .map(({ nodeId }) => nodeId)
        .filter((id) => id !== options.nodeId)
      const disconnectedVoters = otherVoters.filter((id) => !control.linkTo(id).linked)
      const voters = (disconnectedVoters.length > 0 ? disconnectedVoters : otherVoters).join(', ')
      const message = `no majority of the voters answers: check ${voters}`
      reportEvent(ports, 'majority.lost', { message, details: { voters }, cause })
    }
  }

  #checkMemory(): void {
    const { memory, options, ports } = this.#node
    const { totalBytes: bytes, highBytes, limitBytes } = memory
    const hasMemoryPressure = memory.busyBytes >= highBytes * (this.#hasMemoryPressure ? RELIEVED_SHARE : 1)
    if (hasMemoryPressure === this.#hasMemoryPressure) return
    this.#hasMemoryPressure = hasMemoryPressure
    const message = `${options.nodeId} uses ${Math.round((100 * bytes) / limitBytes)} % of memory.limit`
    ports.observer.settle('memory.pressure')
    reportEvent(ports, hasMemoryPressure ? 'memory.pressure' : 'memory.relieved', {
      message,
      details: { bytes, limitBytes },
    })
  }
}

/** The highest sequence number that all followers have acknowledged, ignoring followers that are still being probed. */
function ackedSequenceOf({ lastSequence, members }: Replica): number {
  let ackedSequence = lastSequence
  for (const { state, acked } of members)
    if (state !== 'probing') ackedSequence = Math.min(ackedSequence, acked)
  return ackedSequence
}
