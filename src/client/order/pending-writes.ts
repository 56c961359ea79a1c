/** The writes of a region that may still take effect. An invalidation looks through them for those that it concerns. */

import { CacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { RegionHandle } from '../calls/target.ts'

/** An entry that a write stores. */
export interface StoredEntry {
  readonly region: RegionHandle
  readonly key: string
  readonly tags: readonly string[]
  /** Its index among the results of an atomic group. */
  readonly member?: number
  /** Of counters and rate limits, whose writes return no version. */
  readonly isVersionless?: boolean
}

/** The version that a write has stored. `unknown`: it may have stored one. */
export type Stored = Version | 'unknown'

/** What an invalidation means for the attempts of earlier writes that are sent after it (R158). */
export interface LaterInvalidation {
  readonly hasTakenEffect: boolean
  /**
   * What makes the entry of a write older than it: its mark, or one of its tags while the mark is not known. Undefined if
   * it names no tags, or has failed.
   */
  stampOrTag(partition: number): number | string | undefined
  /** Entries with this stamp or a higher one were written after it. Undefined if the nodes have not said. */
  sparesFrom(partition: number): number | undefined
}

export abstract class PendingWrite {
  /** Its index among the pending writes, or −1. */
  index = -1
  attempts = 0
  hasEnded = false
  /** What the call got, once it has ended. An answer that arrives after that replaces the error. */
  outcome: unknown
  /** The first invalidation of tags that the client made after it. */
  overtakenBy: LaterInvalidation | undefined
  /** The later invalidations that concern one of its entries. */
  concernedBy: LaterInvalidation[] | undefined
  /** Set once it is sent as a deletion instead. */
  droppedBy: LaterInvalidation | undefined
  /** What the earlier writes that were overtaken together with it have stored (late-entries.ts). */
  lateEntries: { get(key: string): Stored | undefined } | undefined
  readonly #writes: PendingWrites
  #unconfirmed = 0
  #entries: readonly StoredEntry[] | undefined
  #observers: (() => void)[] | undefined
  #waiting: (() => void)[] | undefined

  constructor(writes: PendingWrites) {
    this.#writes = writes
  }

  abstract get isDroppable(): boolean
  /** Whether it may have taken effect after a request that was sent when it had made so many attempts. */
  abstract isLate(attemptsBefore: number): boolean
  protected abstract findEntries(): readonly StoredEntry[]

  get entries(): readonly StoredEntry[] {
    this.#entries ??= this.findEntries()
    return this.#entries
  }

  /** Whether it has ended, and no node can still receive an attempt of it. */
  get isOver(): boolean {
    return this.hasEnded && this.#unconfirmed === 0
  }

  /** What it has stored, once it has ended. Undefined: nothing. */
  stored({ member }: StoredEntry): Stored | undefined {
    const { outcome } = this
    if (outcome === undefined || outcome === false || this.droppedBy !== undefined) return undefined
    if (outcome instanceof Error)
      return outcome instanceof CacheError && outcome.outcome === 'unknown' ? 'unknown' : undefined
    const told = outcome as { ok?: boolean; version?: Version; results?: readonly unknown[] }
    if (told.ok === false) return undefined
    const result = member === undefined ? (told.version ?? outcome) : told.results?.[member]
    return Object(result).sequence === undefined ? 'unknown' : (result as Version)
  }

  /** Calls the observer whenever it gets an outcome, and at once if it has one. */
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
    this.#changed()
  }

  countUnconfirmed(change: 1 | -1): void {
    this.#unconfirmed += change
    this.#changed()
  }

  async until(state: 'hasEnded' | 'isOver'): Promise<void> {
    while (!this[state])
      await new Promise<void>((resolve) => {
        this.#waiting ??= []
        this.#waiting.push(resolve)
      })
  }

  #changed(): void {
    if (this.index >= 0 && this.isOver) this.#writes.remove(this)
    if (this.#waiting !== undefined) for (const resolve of this.#waiting.splice(0)) resolve()
  }
}

/** A write to a region with a store that takes several requests, or waits before its first one. */
export class StepwiseWrite extends PendingWrite {
  readonly #entry: StoredEntry | undefined

  constructor(writes: PendingWrites, entry: StoredEntry | undefined) {
    super(writes)
    this.#entry = entry
  }

  override get isDroppable(): boolean {
    return false
  }

  override isLate(): boolean {
    return true
  }

  protected override findEntries(): readonly StoredEntry[] {
    return this.#entry === undefined ? [] : [this.#entry]
  }
}

export class PendingWrites {
  /** In any order. */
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
