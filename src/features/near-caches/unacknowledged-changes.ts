/**
 * In a coherent region, a client's near cache must never return an outdated answer. So the primary notifies clients of
 * each change, and this class tracks the notifications that they have not acknowledged yet
 * (docs/internals/features/near-caches.md, "Coherent regions").
 *
 * A change is *acknowledged* once each client that held the former answer in its near cache has dropped it, or can't
 * use it any more because its lease is over. Until then nobody else sees the change either: the write gets no response,
 * and reads of the key wait. An operation on a key also waits for all earlier changes of that key (R78).
 */

import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Scheduler, SleepingTimer } from '../../kernel/scheduler.ts'
import { onDemand } from '../../kernel/scheduler.ts'

/** How long a client may use near-cache entries of a coherent region after a response has renewed its lease. */
export const NEAR_LEASE_MS = 1000

/** A client whose acknowledgement is awaited. */
export interface NotifiedClient {
  /** Called if the client did not acknowledge a change before its lease ended. */
  onAckOverdue(): void
}

/** A notification that one client has not acknowledged yet. */
interface Notice {
  /** Number of the change on the client's stream. */
  readonly streamPosition: number
  readonly untilMs: number
  readonly partition: number
  /** Undefined if the change concerns all keys of the partition. */
  readonly hash: number | undefined
  /** Numbers the notices of all clients in the order of their creation. */
  readonly noticeId: number
}

/** A task that waits until the notices about its key, up to `noticeId`, have ended. */
interface WaitingTask {
  readonly noticeId: number
  readonly hash: number | undefined
  readonly run: () => void
}

/** The interval at which notices are checked for expired leases, in milliseconds. */
const SWEEP_MS = 20

export class UnacknowledgedChanges {
  readonly #clock: Clock
  readonly #noticesByClient = new Map<NotifiedClient, Notice[]>()
  /**
   * The open notices by partition and key hash, oldest first. Notices about a whole partition have the hash undefined.
   */
  readonly #openNotices = new Map<number, Map<number | undefined, Set<Notice>>>()
  readonly #waitingTasks = new Map<number, WaitingTask[]>()
  readonly #sweep: SleepingTimer
  #lastNoticeId = 0

  // The next three fields are false only in tests that break a safety rule.
  readonly #awaitsClients: boolean
  readonly #keepsOrder: boolean
  /** Whether reads wait until the changes of their key are acknowledged. */
  readonly waitsForAcknowledgements: boolean

  constructor(clock: Clock, scheduler: Scheduler, brokenRules?: BrokenRules) {
    this.#awaitsClients = isRuleEnabled(brokenRules, 'coherent-told')
    this.#keepsOrder = isRuleEnabled(brokenRules, 'coherent-in-order')
    this.waitsForAcknowledgements = isRuleEnabled(brokenRules, 'coherent-shown-when-told')
    this.#clock = clock
    this.#sweep = onDemand(scheduler, SWEEP_MS, () => this.#expire())
  }

  /**
   * Records that a client was notified of a change, and may use the former answer until `untilMs`.
   * @param hash undefined if the change concerns all keys of the partition
   * @param streamPosition the number of the change on the client's stream
   */
  addNotice(
    partition: number,
    hash: number | undefined,
    client: NotifiedClient,
    streamPosition: number,
    untilMs: number,
  ): void {
    if (untilMs <= this.#clock.monotonicMs() || !this.#awaitsClients) return
    const notice = { streamPosition, untilMs, partition, hash: signed(hash), noticeId: ++this.#lastNoticeId }
    const ofClient = this.#noticesByClient.get(client)
    if (ofClient === undefined) this.#noticesByClient.set(client, [notice])
    else ofClient.push(notice)
    const ofPartition = this.#openNotices.get(partition) ?? new Map<number | undefined, Set<Notice>>()
    const ofHash = ofPartition.get(notice.hash)
    if (ofHash === undefined) ofPartition.set(notice.hash, new Set([notice]))
    else ofHash.add(notice)
    this.#openNotices.set(partition, ofPartition)
    this.#sweep.wake()
  }

  /** The client has acknowledged the changes on its stream up to number `streamPosition`. */
  acknowledge(client: NotifiedClient, streamPosition: number): void {
    const notices = this.#noticesByClient.get(client)
    if (notices === undefined) return
    let count = 0
    while (count < notices.length && (notices[count] as Notice).streamPosition <= streamPosition) count++
    this.#removeNotices(client, notices, count)
  }

  /** Whether no notice about the key is open. Notices with an id up to `since` are ignored. */
  isAcknowledged(partition: number, hash: number | undefined, since = 0): boolean {
    for (const notices of this.#noticesAbout(partition, signed(hash)))
      for (const notice of notices) if (notice.noticeId > since) return false
    return true
  }

  /** The open notices about a key, or about any key of the partition. */
  #noticesAbout(partition: number, hash: number | undefined): Iterable<Set<Notice>> {
    const open = this.#openNotices.get(partition)
    if (open === undefined) return NO_NOTICES
    if (hash === undefined) return open.values()
    const keyNotices = open.get(hash)
    const partitionNotices = open.get(undefined)
    if (keyNotices === undefined) return partitionNotices === undefined ? NO_NOTICES : [partitionNotices]
    return partitionNotices === undefined ? [keyNotices] : [keyNotices, partitionNotices]
  }

  /**
   * Returns the highest id of the notices (invalidations sent to near caches) that a change beginning now may ignore,
   * for the `since` argument of `isAcknowledged`. The id is 0, except in tests that break R78: a change must also wait
   * for earlier notices about its key, because a client may still hold the old value.
   */
  get ignoredNoticeId(): number {
    return this.#keepsOrder ? 0 : this.#lastNoticeId
  }

  /** Runs the task once all changes of the key up to now are acknowledged, perhaps at once. */
  whenAcknowledged(partition: number, hash: number | undefined, run: () => void): void {
    if (this.isAcknowledged(partition, hash)) {
      run()
      return
    }
    const parked = { noticeId: this.#lastNoticeId, hash: signed(hash), run }
    const ofPartition = this.#waitingTasks.get(partition)
    if (ofPartition === undefined) this.#waitingTasks.set(partition, [parked])
    else ofPartition.push(parked)
  }

  /** The longest time for which a client may still use an outdated answer about the partition. */
  remainingLeaseMs(partition: number): number {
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
    for (const [client, notices] of [...this.#noticesByClient]) {
      let count = 0
      while (count < notices.length && (notices[count] as Notice).untilMs <= nowMs) count++
      if (count === 0) continue
      client.onAckOverdue()
      this.#removeNotices(client, notices, count)
    }
    return this.#noticesByClient.size > 0
  }

  /** Removes the client's oldest `count` notices, and runs the tasks that no longer have to wait. */
  #removeNotices(client: NotifiedClient, notices: Notice[], count: number): void {
    if (count === 0) return
    const ended = notices.splice(0, count)
    if (notices.length === 0) this.#noticesByClient.delete(client)
    const partitions = new Set<number>()
    for (const notice of ended) {
      const open = this.#openNotices.get(notice.partition)
      const ofHash = open?.get(notice.hash)
      ofHash?.delete(notice)
      if (ofHash?.size === 0) open?.delete(notice.hash)
      if (open?.size === 0) this.#openNotices.delete(notice.partition)
      partitions.add(notice.partition)
    }
    for (const partition of partitions) this.#runReadyTasks(partition)
  }

  #runReadyTasks(partition: number): void {
    const parked = this.#waitingTasks.get(partition)
    if (parked === undefined) return
    const readyTasks: WaitingTask[] = []
    const blockedTasks: WaitingTask[] = []
    for (const task of parked) (this.#mayRun(partition, task) ? readyTasks : blockedTasks).push(task)
    if (readyTasks.length === 0) return
    if (blockedTasks.length === 0) this.#waitingTasks.delete(partition)
    else this.#waitingTasks.set(partition, blockedTasks)
    for (const { run } of readyTasks) run()
  }

  /** Whether all changes that the task waits for are acknowledged. */
  #mayRun(partition: number, { noticeId, hash }: WaitingTask): boolean {
    for (const notices of this.#noticesAbout(partition, hash)) {
      const [oldest] = notices
      if (oldest !== undefined && oldest.noticeId <= noticeId) return false
    }
    return true
  }
}

const NO_NOTICES: readonly Set<Notice>[] = []

/** Converts a hash to a signed integer, because callers pass both signed and unsigned hashes. */
function signed(hash: number | undefined): number | undefined {
  return hash === undefined ? undefined : hash | 0
}
