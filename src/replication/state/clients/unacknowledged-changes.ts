/**
 * Changes in coherent regions of which some clients may not know yet (docs/internals/replication.md, "Coherent
 * regions").
 *
 * A change is *acknowledged* once each client that held the former answer in its near cache has dropped it, or can't
 * use it any more because its lease is over. Until then nobody else sees the change either: the write gets no response,
 * and reads of the key wait. An operation on a key also waits for all earlier changes of that key (R78).
 */

import type { Clock } from '../../../kernel/clock.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import type { Scheduler, SleepingTimer } from '../../../kernel/scheduler.ts'
import { onDemand } from '../../../kernel/scheduler.ts'

/** How long a client may use near-cache entries of a coherent region after a response has renewed its lease. */
export const NEAR_LEASE_MS = 1000

/** A client whose acknowledgement is awaited. */
export interface NotifiedClient {
  /** Called if the client did not acknowledge a change before its lease ended. */
  late(): void
}

/** A notification that one client has not acknowledged yet. */
interface Notice {
  /** Number of the change on the client's stream. */
  readonly item: number
  readonly untilMs: number
  readonly partition: number
  /** Undefined if the change concerns all keys of the partition. */
  readonly hash: number | undefined
  /** Numbers the notices of all clients in the order of their creation. */
  readonly ticket: number
}

/** A task that waits until the notices about its key, up to `ticket`, have ended. */
interface WaitingTask {
  readonly ticket: number
  readonly hash: number | undefined
  readonly run: () => void
}

/** The interval at which notices are checked for expired leases, in milliseconds. */
const SWEEP_MS = 20

export class UnacknowledgedChanges {
  readonly #clock: Clock
  readonly #byClient = new Map<NotifiedClient, Notice[]>()
  /**
   * The open notices by partition and key hash, oldest first. Notices about a whole partition have the hash undefined.
   */
  readonly #open = new Map<number, Map<number | undefined, Set<Notice>>>()
  readonly #parked = new Map<number, WaitingTask[]>()
  readonly #sweep: SleepingTimer
  #ticket = 0

  // The next three fields are false only in tests that break a safety rule.
  readonly #awaitsClients: boolean
  readonly #keepsOrder: boolean
  /** Whether reads wait until the changes of their key are acknowledged. */
  readonly waitsForAcknowledgements: boolean

  constructor(clock: Clock, scheduler: Scheduler, brokenRules?: BrokenRules) {
    this.#awaitsClients = keeps(brokenRules, 'coherent-told')
    this.#keepsOrder = keeps(brokenRules, 'coherent-in-order')
    this.waitsForAcknowledgements = keeps(brokenRules, 'coherent-shown-when-told')
    this.#clock = clock
    this.#sweep = onDemand(scheduler, SWEEP_MS, () => this.#expire())
  }

  /**
   * Records that a client was notified of a change, and may use the former answer until `untilMs`.
   * @param hash undefined if the change concerns all keys of the partition
   * @param item the number of the change on the client's stream
   */
  wait(
    partition: number,
    hash: number | undefined,
    client: NotifiedClient,
    item: number,
    untilMs: number,
  ): void {
    if (untilMs <= this.#clock.monotonicMs() || !this.#awaitsClients) return
    const notice = { item, untilMs, partition, hash: signed(hash), ticket: ++this.#ticket }
    const ofClient = this.#byClient.get(client)
    if (ofClient === undefined) this.#byClient.set(client, [notice])
    else ofClient.push(notice)
    const ofPartition = this.#open.get(partition) ?? new Map<number | undefined, Set<Notice>>()
    const ofHash = ofPartition.get(notice.hash)
    if (ofHash === undefined) ofPartition.set(notice.hash, new Set([notice]))
    else ofHash.add(notice)
    this.#open.set(partition, ofPartition)
    this.#sweep.wake()
  }

  /** The client has acknowledged the changes on its stream up to number `item`. */
  acknowledge(client: NotifiedClient, item: number): void {
    const notices = this.#byClient.get(client)
    if (notices === undefined) return
    let count = 0
    while (count < notices.length && (notices[count] as Notice).item <= item) count++
    this.#end(client, notices, count)
  }

  isAcknowledged(partition: number, hash: number | undefined, since = 0): boolean {
    for (const notices of this.#noticesAbout(partition, signed(hash)))
      for (const notice of notices) if (notice.ticket > since) return false
    return true
  }

  /** The open notices about a key, or about any key of the partition. */
  #noticesAbout(partition: number, hash: number | undefined): Iterable<Set<Notice>> {
    const open = this.#open.get(partition)
    if (open === undefined) return NOTHING
    if (hash === undefined) return open.values()
    const own = open.get(hash)
    const all = open.get(undefined)
    if (own === undefined) return all === undefined ? NOTHING : [all]
    return all === undefined ? [own] : [own, all]
  }

  /**
   * The `since` argument of `isAcknowledged` for a change that begins now. It is 0, so that the change also waits for
   * earlier notices about its key, except in tests that break R78.
   */
  get first(): number {
    return this.#keepsOrder ? 0 : this.#ticket
  }

  /** Runs the task once all changes of the key up to now are acknowledged, perhaps at once. */
  whenAcknowledged(partition: number, hash: number | undefined, run: () => void): void {
    if (this.isAcknowledged(partition, hash)) {
      run()
      return
    }
    const parked = { ticket: this.#ticket, hash: signed(hash), run }
    const ofPartition = this.#parked.get(partition)
    if (ofPartition === undefined) this.#parked.set(partition, [parked])
    else ofPartition.push(parked)
  }

  /** How long clients may still use former answers about the partition at most. */
  leftMs(partition: number): number {
    const nowMs = this.#clock.monotonicMs()
    let leftMs = 0
    for (const notices of this.#noticesAbout(partition, undefined))
      for (const { untilMs } of notices) leftMs = Math.max(leftMs, untilMs - nowMs)
    return leftMs
  }

  close(): void {
    this.#sweep.cancel()
  }

  #expire(): boolean {
    const nowMs = this.#clock.monotonicMs()
    for (const [client, notices] of [...this.#byClient]) {
      let count = 0
      while (count < notices.length && (notices[count] as Notice).untilMs <= nowMs) count++
      if (count === 0) continue
      client.late()
      this.#end(client, notices, count)
    }
    return this.#byClient.size > 0
  }

  /** Removes the client's oldest `count` notices, and runs the tasks that no longer have to wait. */
  #end(client: NotifiedClient, notices: Notice[], count: number): void {
    if (count === 0) return
    const ended = notices.splice(0, count)
    if (notices.length === 0) this.#byClient.delete(client)
    const partitions = new Set<number>()
    for (const notice of ended) {
      const open = this.#open.get(notice.partition)
      const ofHash = open?.get(notice.hash)
      ofHash?.delete(notice)
      if (ofHash?.size === 0) open?.delete(notice.hash)
      if (open?.size === 0) this.#open.delete(notice.partition)
      partitions.add(notice.partition)
    }
    for (const partition of partitions) this.#release(partition)
  }

  #release(partition: number): void {
    const parked = this.#parked.get(partition)
    if (parked === undefined) return
    const free: WaitingTask[] = []
    const left: WaitingTask[] = []
    for (const one of parked) (this.#mayRun(partition, one) ? free : left).push(one)
    if (free.length === 0) return
    if (left.length === 0) this.#parked.delete(partition)
    else this.#parked.set(partition, left)
    for (const { run } of free) run()
  }

  /** Whether all changes that the task waits for are acknowledged. */
  #mayRun(partition: number, { ticket, hash }: WaitingTask): boolean {
    for (const notices of this.#noticesAbout(partition, hash)) {
      const [oldest] = notices
      if (oldest !== undefined && oldest.ticket <= ticket) return false
    }
    return true
  }
}

const NOTHING: readonly Set<Notice>[] = []

/** Converts a hash to a signed integer, because callers pass both signed and unsigned hashes. */
function signed(hash: number | undefined): number | undefined {
  return hash === undefined ? undefined : hash | 0
}
