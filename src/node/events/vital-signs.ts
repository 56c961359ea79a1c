/**
 * Watches this node four times a second: the lag of its event loop and of its replicas, its contact with the voters, and
 * its memory. Nothing here runs on the hot path.
 */

import { alignedMs } from '../../kernel/scheduler.ts'
import { LoopLag } from '../../membership/loop-lag.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { NodeContext } from '../node-context.ts'
import { report } from './report.ts'

export const VITALS_MS = 250
/** As long as a usual scrape interval, so that a short stall is not missed. */
const WORST_OF_MS = 15_000
/** In checks, not in time: after a stall of its own, a node first gets the chance to ask the voters. */
const LOST_AFTER_CHECKS = 8
/** Looking at all partitions is the largest part of the work, so only one check of so many does. */
const SCAN_EVERY = 4
/** Eviction keeps a full cache around its watermark, which is one event. */
const RELIEVED_SHARE = 0.9

export class VitalSigns {
  readonly #node: NodeContext
  readonly #loopLag = new LoopLag(WORST_OF_MS)
  readonly #replicationLag = new LoopLag(WORST_OF_MS)
  /** The end of a log at an earlier check, until all its members have confirmed it. */
  readonly #marks = new Map<Replica, { sequence: number; epoch: number; atMs: number }>()
  #checks = 0
  #dueMs: number | undefined
  #checksWithoutMajority = 0
  #isPressed = false

  constructor(node: NodeContext) {
    this.#node = node
  }

  get hasMajority(): boolean {
    return this.#node.control.hasMajority
  }

  /** In seconds. */
  get lags(): { readonly eventLoopLag: number; readonly replicationLag: number } {
    const nowMs = this.#node.ports.clock.monotonicMs()
    const seconds = (lag: LoopLag): number => Math.round(lag.recent(nowMs)) / 1000
    return { eventLoopLag: seconds(this.#loopLag), replicationLag: seconds(this.#replicationLag) }
  }

  check(): void {
    const { clock, scheduler } = this.#node.ports
    const nowMs = clock.monotonicMs()
    this.#loopLag.note(nowMs - (this.#dueMs ?? nowMs), nowMs)
    this.#checkLag(nowMs)
    this.#checkMajority()
    this.#checkMemory()
    this.#dueMs = clock.monotonicMs() + alignedMs(scheduler, VITALS_MS)
  }

  metrics(families: FamilyBuilder): void {
    families.set('ringcache_event_loop_lag_seconds', this.lags.eventLoopLag)
    families.set('ringcache_replication_lag_seconds', this.lags.replicationLag)
    families.set('ringcache_majority_reached', Number(this.hasMajority))
  }

  #checkLag(nowMs: number): void {
    for (const [replica, { sequence, epoch, atMs }] of this.#marks) {
      if (replica.partitionEpoch === epoch && confirmedOf(replica) < sequence)
        this.#replicationLag.note(nowMs - atMs, nowMs)
      else this.#marks.delete(replica)
    }
    if (this.#checks++ % SCAN_EVERY !== 0) return
    for (const replica of this.#node.dataPlane?.replicator.primaries ?? []) {
      const { lastSequence: sequence, partitionEpoch: epoch } = replica
      if (confirmedOf(replica) < sequence && !this.#marks.has(replica))
        this.#marks.set(replica, { sequence, epoch, atMs: nowMs })
    }
  }

  #checkMajority(): void {
    const { control, options, ports } = this.#node
    const cause = 'voters'
    if (control.topology === undefined) return
    if (this.hasMajority) {
      if (this.#checksWithoutMajority >= LOST_AFTER_CHECKS)
        report(ports, 'majority.regained', { message: 'a majority of the voters answers again', cause })
      this.#checksWithoutMajority = 0
    } else if (++this.#checksWithoutMajority === LOST_AFTER_CHECKS) {
      const others = control.topology.voters.map(({ nodeId }) => nodeId).filter((id) => id !== options.nodeId)
      const unlinked = others.filter((id) => !control.linkTo(id).linked)
      const voters = (unlinked.length > 0 ? unlinked : others).join(', ')
      const message = `no majority of the voters answers: check ${voters}`
      report(ports, 'majority.lost', { message, details: { voters }, cause })
    }
  }

  #checkMemory(): void {
    const { memory, options, ports } = this.#node
    const { totalBytes: bytes, highBytes, limitBytes } = memory
    const isPressed = bytes >= highBytes * (this.#isPressed ? RELIEVED_SHARE : 1)
    if (isPressed === this.#isPressed) return
    this.#isPressed = isPressed
    const message = `${options.nodeId} uses ${Math.round((100 * bytes) / limitBytes)} % of memory.limit`
    ports.observer.settle('memory.pressure')
    report(ports, isPressed ? 'memory.pressure' : 'memory.relieved', {
      message,
      details: { bytes, limitBytes },
    })
  }
}

/** How far all members have confirmed the log. */
function confirmedOf({ lastSequence, members }: Replica): number {
  let confirmed = lastSequence
  for (const { state, acked } of members) if (state !== 'probing') confirmed = Math.min(confirmed, acked)
  return confirmed
}
