/**
 * A call such as `mset` may get a list that is too long to send at once. This class validates the list's items, called
 * members, and hands them out in portions (portions.ts).
 *
 * If a later call uses the key of an unsent member, that member is sent early, ahead of its portion, so that the calls
 * on the key stay in order. `T` is the type of a member, and `R` is the result of sending a member early.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/timing/sleep.ts'
import type { KeyReservation, ReservedList } from '../order/key-reservation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { type EntrySelection, ListIndex } from './list-index.ts'
import { overloadedError } from './pending.ts'
import { PORTION_MAX } from './portions.ts'
import type { RegionCalls } from './region-calls.ts'

/** The most members that are validated in one event-loop turn. */
const CHECKS_PER_TURN_MAX = 8192

/** What a call does with the members of its list. */
export interface MemberHandling<T, R> {
  readonly isWrite: boolean
  /** Returns the member's key. It must tolerate invalid members, because it may be called before `check`. */
  keyOf(member: T): unknown
  /** Throws if a member is invalid. */
  check?(member: T): void
  /** Submits one member ahead of its portion. `take` passes the result on when it comes to that member. */
  sendEarly(member: T): R
  /**
   * Returns the tags of the entry that the member stores. Returns undefined if the write is droppable, which means that
   * a later invalidation may replace it with a deletion instead of waiting for it.
   */
  undroppableTags?(member: T): unknown
  /** Whether the write of an undroppable member returns no version, as with a counter. */
  isVersionless?(member: T): boolean
}

export class Members<T, R> implements ReservedList {
  readonly length: number
  readonly isWrite: boolean
  readonly prefix: string
  /** How many members `take` has handed out. */
  takenCount = 0
  readonly #calls: RegionCalls
  readonly #list: Iterable<T> | AsyncIterable<T>
  /** The members, if they are known in advance. */
  readonly #knownMembers: readonly T[]
  readonly #handling: MemberHandling<T, R>
  /** How many of the known members have passed the check. */
  #checkedCount = 0
  #state: 'open' | 'taken' | 'stopped' = 'open'
  #failure: CacheError | undefined
  #iterator: Iterator<T> | AsyncIterator<T> | undefined
  #reservation: KeyReservation | undefined
  #callEnd: Promise<unknown> | undefined
  /** The results of `sendEarly` by the member's position, until `take` reaches that member. */
  readonly #earlyResults = new Map<number, R>()
  #undroppableEntries: ListIndex<StoredEntry & { readonly position: number }> | undefined

  constructor(calls: RegionCalls, list: Iterable<T> | AsyncIterable<T>, handling: MemberHandling<T, R>) {
    this.#calls = calls
    this.#handling = handling
    this.isWrite = handling.isWrite
    this.prefix = calls.region.prefix
    // An array, set or map is copied, so that later changes by the application do not affect the call.
    const isCollection = Array.isArray(list) || list instanceof Set || list instanceof Map
    this.#knownMembers = isCollection ? [...(list as Iterable<T>)] : []
    this.#list = isCollection ? this.#knownMembers : list
    this.length = this.#knownMembers.length
  }

  /** The results of `sendEarly` for the members that `take` has not reached yet. */
  get early(): Iterable<R> {
    return this.#earlyResults.values()
  }

  /** The members that are known in advance and have not been sent. */
  get unsent(): T[] {
    return this.#knownMembers.filter(
      (_, position) => position >= this.takenCount && !this.#earlyResults.has(position),
    )
  }

  /** Whether the members that are not submitted yet may store entries. */
  get mayStore(): boolean {
    return this.#handling.undroppableTags !== undefined && this.#failure === undefined
  }

  /**
   * Reserves the keys of the unsent members until `end` has settled, so that later calls on them stay behind this call.
   * Only arrays, sets and maps show their keys in advance. A member of another iterable enters the order when it is
   * taken.
   */
  reserve(end: Promise<unknown>): void {
    const { core, region, near } = this.#calls
    if (this.#state !== 'open' || (this.#list === this.#knownMembers && this.takenCount === this.length))
      return
    this.#reservation = core.order.reserve(region, this, end)
    this.#callEnd = end.catch(() => {})
    // The keys leave the near cache now. Otherwise it would answer later reads with the values that this call replaces.
    if (!this.isWrite || near === undefined) return
    if (this.length > CHECKS_PER_TURN_MAX) core.near?.onBulkWrite(region)
    else
      for (let position = this.takenCount; position < this.length; position++) {
        const key = this.keyAt(position)
        if (typeof key === 'string') core.near?.onWrite(region, key)
      }
  }

  /** Runs code that submits members, so that their operations are ordered as if issued when this call was made. */
  submit<S>(run: () => S): S {
    const reservation = this.#reservation
    return reservation === undefined ? run() : this.#calls.core.order.asOf(reservation.number, run)
  }

  /** Stops sending members early, because the call has failed. */
  stop(): void {
    this.#state = 'stopped'
  }

  /** Makes `take` throw the error instead of passing on the next member. */
  fail(error: CacheError): void {
    this.#failure = error
    void this.close()
  }

  keyAt(position: number): unknown {
    return this.#handling.keyOf(this.#knownMembers[position] as T)
  }

  sendEarly(position: number): void {
    if (position < this.takenCount || this.#earlyResults.has(position) || !this.#maySend()) return
    const { pending } = this.#calls.core
    // Throwing here refuses the later call that needs the key, instead of failing a member of this list.
    if (pending.count >= pending.max) throw overloadedError(pending)
    this.#earlyResults.set(
      position,
      this.submit(() => this.#handling.sendEarly(this.#knownMembers[position] as T)),
    )
  }

  /**
   * Submits the undroppable members that an invalidation applies to, because it has to wait for their writes.
   * @returns undefined if they were few enough to be sent early, and otherwise a promise for the end of the whole call
   */
  submitUndroppable(
    selection: EntrySelection,
    isAffected: (entry: StoredEntry) => boolean,
  ): Promise<unknown> | undefined {
    if (!this.#maySend()) return undefined
    const { core, region } = this.#calls
    this.#undroppableEntries ??= new ListIndex(
      this.prefix,
      this.#knownMembers.flatMap((member, position) => {
        const [key, tags] = [this.keyAt(position), this.#handling.undroppableTags?.(member)]
        if (tags === undefined || typeof key !== 'string') return []
        const isVersionless = this.#handling.isVersionless?.(member) === true
        return { region, key, tags: [tags].flat() as string[], position, isVersionless }
      }),
    )
    const unsent = this.#undroppableEntries
      .candidates(selection)
      .filter((entry) => entry.position >= this.takenCount && isAffected(entry))
    if (unsent.length > Math.min(PORTION_MAX, (core.pending.max - core.pending.count) / 2))
      return this.#callEnd
    for (const { key } of unsent) this.#reservation?.send(this.prefix + key)
    return undefined
  }

  /**
   * Validates the members that are known in advance. Members of other iterables are validated as they are taken.
   * @returns undefined if it finished synchronously, as for every short list, so that the first portion can be sent at
   * once
   */
  checkAll(scheduler: Scheduler): Promise<void> | undefined {
    this.#checkUpTo(Math.min(this.length, this.#checkedCount + CHECKS_PER_TURN_MAX))
    return this.#checkedCount < this.length
      ? nextTurn(scheduler).then(() => this.checkAll(scheduler))
      : undefined
  }

  /**
   * Passes members to `add` until it returns false, or none is left.
   * @param add also gets what `sendEarly` has returned, if the member was sent early
   * @returns undefined if it finished synchronously; a promise only for lists that are read asynchronously
   * @throws CacheError from the check or the iterator. Any other error of the iterator is wrapped in INVALID_ARGUMENT.
   */
  take(add: (member: T, early: R | undefined) => boolean): Promise<void> | undefined {
    const list = this.#list
    if (Symbol.asyncIterator in list) return this.#takeAsync(list, add)
    this.#iterator ??= list[Symbol.iterator]()
    const iterator = this.#iterator as Iterator<T>
    for (;;) {
      let step: IteratorResult<T>
      try {
        step = iterator.next()
      } catch (cause) {
        throw iteratorError(cause)
      }
      if (!this.#passMember(step, add)) return undefined
    }
  }

  /** Closes the list's iterator, so that it can release its resources. */
  async close(): Promise<void> {
    this.stop()
    try {
      await this.#iterator?.return?.()
    } catch {
      // The call has failed already.
    }
  }

  #checkUpTo(end: number): void {
    for (; this.#checkedCount < end; this.#checkedCount++)
      this.#handling.check?.(this.#knownMembers[this.#checkedCount] as T)
  }

  /** Whether members may be sent. A list with an invalid member sends none, and fails when `checkAll` comes to it. */
  #maySend(): boolean {
    try {
      if (this.#state === 'open') this.#checkUpTo(this.length)
    } catch {
      this.stop()
    }
    return this.#state === 'open'
  }

  async #takeAsync(list: AsyncIterable<T>, add: (member: T, early: undefined) => boolean): Promise<void> {
    this.#iterator ??= list[Symbol.asyncIterator]()
    for (;;) {
      let step: IteratorResult<T>
      try {
        step = await this.#iterator.next()
      } catch (cause) {
        throw iteratorError(cause)
      }
      if (!this.#passMember(step, add as (member: T, early: R | undefined) => boolean)) return
    }
  }

  /** Passes the iterator's next member to `add`. Returns whether to take another member. */
  #passMember(step: IteratorResult<T>, add: (member: T, early: R | undefined) => boolean): boolean {
    if (this.#failure !== undefined) throw this.#failure
    if (step.done === true) {
      this.#state = 'taken'
      return false
    }
    const position = this.takenCount++
    if (position >= this.#checkedCount) this.#handling.check?.(step.value)
    const early = this.#earlyResults.size === 0 ? undefined : this.#earlyResults.get(position)
    if (early !== undefined) this.#earlyResults.delete(position)
    return add(step.value, early)
  }
}

export function iteratorError(cause: unknown): CacheError {
  if (cause instanceof CacheError) return cause
  return new CacheError('INVALID_ARGUMENT', 'the list threw an error in place of its next member', { cause })
}
