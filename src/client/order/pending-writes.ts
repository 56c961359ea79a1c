/**
 * The writes of a region that may still take effect. An invalidation searches them, because it must also apply to
 * writes that were called before it but reach their node after it. Such writes are *overtaken*.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { RegionHandle } from '../calls/target.ts'

/** An entry that a write stores. */
export interface StoredEntry {
  readonly region: RegionHandle
  readonly key: string
  readonly tags: readonly string[]
  /** The index of the entry's result among the results of an atomic group. */
  readonly member?: number
  /** True for counters and rate limits, whose writes return no version. */
  readonly isVersionless?: boolean
  /** True for an `update`. Its entry may also keep the tags that it has, which the client does not know in advance. */
  readonly isUpdate?: boolean
}

/** The version that a write has stored, or 'unknown' if it may have stored an entry whose version the client lacks. */
export type StoredVersion = Version | 'unknown'

/** An invalidation, as seen by a write that was called before it but is sent after it (R158). */
export interface LaterInvalidation {
  readonly hasTakenEffect: boolean
  /**
   * Returns what a write sends so that the node stores its entry as older than this invalidation: the invalidation
   * stamp (a Lamport timestamp), or one of the tags while the stamp is not known. Returns undefined if the invalidation
   * names no tags or has failed.
   */
  stampOrTag(partition: number): number | string | undefined
  /**
   * Returns the lowest write stamp (an entry's Lamport timestamp) that counts as newer than this invalidation. Returns
   * undefined if the nodes reported no stamps.
   */
  lowestSparedStamp(partition: number): number | undefined
}

export abstract class PendingWrite {
  /** The write's index in `PendingWrites.all`, or −1 if it is not listed. */
  index = -1
  attempts = 0
  /** Whether the call has its result or error. An attempt may still be on its way to a node: see `isOver`. */
  hasEnded = false
  /** The result or error with which the call ended. An answer that arrives later replaces the error. */
  outcome: unknown
  /** The first invalidation of tags that the client made after this write. */
  overtakenBy: LaterInvalidation | undefined
  /** The later invalidations that apply to one of this write's entries. */
  matchingInvalidations: LaterInvalidation[] | undefined
  /** The invalidation because of which this write is sent as a deletion. */
  droppedBy: LaterInvalidation | undefined
  /** The versions stored by the writes that were overtaken together with this one (late-entries.ts). */
  lateEntries: { get(key: string): StoredVersion | undefined } | undefined
  readonly #writes: PendingWrites
  #unconfirmedAttempts = 0
  #entries: readonly StoredEntry[] | undefined
  #observers: (() => void)[] | undefined
  #waiters: (() => void)[] | undefined

  constructor(writes: PendingWrites) {
    this.#writes = writes
  }

  /** Whether an invalidation may replace the write with a deletion instead of waiting for it. */
  abstract get isDroppable(): boolean
  /**
   * Whether the write may have taken effect after an invalidation.
   * @param attemptsBefore the value of `attempts` when the invalidation was sent
   */
  abstract mayBeOvertaken(attemptsBefore: number): boolean
  protected abstract findEntries(): readonly StoredEntry[]

  get entries(): readonly StoredEntry[] {
    this.#entries ??= this.findEntries()
    return this.#entries
  }

  /** Whether the write has ended, and no node can still receive one of its attempts. */
  get isOver(): boolean {
    return this.hasEnded && this.#unconfirmedAttempts === 0
  }

  /** Whether the write has ended with an error that leaves open whether it took effect. */
  get isOutcomeUnknown(): boolean {
    return this.outcome instanceof CacheError && this.outcome.outcome === 'unknown'
  }

  /** Returns the version that the ended write has stored for the entry, or undefined if it stored nothing. */
  storedVersionOf({ member }: StoredEntry): StoredVersion | undefined {
    const { outcome } = this
    if (outcome === undefined || outcome === false || this.droppedBy !== undefined) return undefined
    if (outcome instanceof Error) return this.isOutcomeUnknown ? 'unknown' : undefined
    const answer = outcome as { ok?: boolean; version?: Version; results?: readonly unknown[] }
    if (answer.ok === false) return undefined
    const result = member === undefined ? (answer.version ?? outcome) : answer.results?.[member]
    return Object(result).sequence === undefined ? 'unknown' : (result as Version)
  }

  /** Calls the observer whenever the write gets an outcome, and at once if it has already ended. */
  observe(observer: () => void): void {
    this.#observers ??= []
    this.#observers.push(observer)
    if (this.hasEnded) observer()
  }

  setOutcome(outcome: unknown): void {
    this.outcome = outcome
    if (this.#observers !== undefined) for (const observer of this.#observers) observer()
  }

  end(outcome: unknown): void {
    this.hasEnded = true
    this.setOutcome(outcome)
    this.#onStateChanged()
  }

  /** Adjusts the number of attempts that the client has given up, but that a node may still receive. */
  countUnconfirmed(delta: 1 | -1): void {
    this.#unconfirmedAttempts += delta
    this.#onStateChanged()
  }

  async until(state: 'hasEnded' | 'isOver'): Promise<void> {
    while (!this[state])
      await new Promise<void>((resolve) => {
        this.#waiters ??= []
        this.#waiters.push(resolve)
      })
  }

  #onStateChanged(): void {
    if (this.index >= 0 && this.isOver) this.#writes.remove(this)
    if (this.#waiters !== undefined) for (const resolve of this.#waiters.splice(0)) resolve()
  }
}

/**
 * A write that takes several requests, or waits before its first request. It occurs in regions backed by a database.
 */
export class StepwiseWrite extends PendingWrite {
  readonly #entry: StoredEntry | undefined

  constructor(writes: PendingWrites, entry: StoredEntry | undefined) {
    super(writes)
    this.#entry = entry
  }

  override get isDroppable(): boolean {
    return false
  }

  override mayBeOvertaken(): boolean {
    return true
  }

  protected override findEntries(): readonly StoredEntry[] {
    return this.#entry === undefined ? [] : [this.#entry]
  }
}

export class PendingWrites {
  /** The order is arbitrary, so that a removal takes constant time. */
  readonly all: PendingWrite[] = []

  add(write: PendingWrite): void {
    write.index = this.all.push(write) - 1
  }

  remove(write: PendingWrite): void {
    const last = this.all.pop()
    if (last !== undefined && last !== write) {
      this.all[write.index] = last
      last.index = write.index
    }
    write.index = -1
  }
}
