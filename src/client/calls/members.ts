/** Takes the members of a list that the application passed, some at a time. `R` is what sending one of them returns. */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/sleep.ts'
import type { KeyReservation, ReservedList } from '../order/key-reservation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { overloaded } from './pending.ts'
import { PORTION_MAX } from './portions.ts'
import type { RegionCalls } from './region-calls.ts'

/** Members checked in one event-loop turn. */
const CHECKED_MAX = 8192

/** What a call does with the members of its list. */
export interface MemberHandling<T, R> {
  readonly isWrite: boolean
  /** Is also called for members that are not checked yet. */
  keyOf(member: T): unknown
  /** Throws if a member is invalid. */
  check?(member: T): void
  /** Submits one member ahead of its portion. `take` passes the result on when it comes to that member. */
  sendEarly(member: T): R
  /** The tags of the entry that the member stores, if an invalidation cannot drop it. Otherwise undefined. */
  undroppableTags?(member: T): unknown
  /** Whether the write of such a member returns no version. */
  isVersionless?(member: T): boolean
}

export class Members<T, R> implements ReservedList {
  readonly length: number
  readonly isWrite: boolean
  readonly prefix: string
  taken = 0
  readonly #calls: RegionCalls
  readonly #list: Iterable<T> | AsyncIterable<T>
  /** The members, if they are known in advance. */
  readonly #known: readonly T[]
  readonly #handling: MemberHandling<T, R>
  /** So many of the known members have passed the check. */
  #checked = 0
  #state: 'open' | 'taken' | 'stopped' = 'open'
  #failure: CacheError | undefined
  #iterator: Iterator<T> | AsyncIterator<T> | undefined
  #reservation: KeyReservation | undefined
  #end: Promise<unknown> | undefined
  /** By position, until `take` comes to it. */
  readonly #early = new Map<number, R>()
  #undroppable: (StoredEntry & { readonly position: number })[] | undefined

  constructor(calls: RegionCalls, list: Iterable<T> | AsyncIterable<T>, handling: MemberHandling<T, R>) {
    this.#calls = calls
    this.#handling = handling
    this.isWrite = handling.isWrite
    this.prefix = calls.region.prefix
    // Later changes of an array, a set or a map have no effect.
    const isKnown = Array.isArray(list) || list instanceof Set || list instanceof Map
    this.#known = isKnown ? [...(list as Iterable<T>)] : []
    this.#list = isKnown ? this.#known : list
    this.length = this.#known.length
  }

  /** What was returned for the members that were sent early, and that `take` has not come to. */
  get early(): Iterable<R> {
    return this.#early.values()
  }

  /** Whether members that it has yet to submit may store entries. */
  get mayStore(): boolean {
    return this.#handling.undroppableTags !== undefined && this.#failure === undefined
  }

  /**
   * Keeps later calls behind the members that the call could not send at once, until `end` has settled. The keys of other
   * iterables than arrays, sets and maps are not known in advance: each gets its place when it is taken.
   */
  reserve(end: Promise<unknown>): void {
    const { core, region, near } = this.#calls
    if (this.#state !== 'open' || (this.#list === this.#known && this.taken === this.length)) return
    this.#reservation = core.order.reserve(region, this, end)
    this.#end = end.catch(() => {})
    // Otherwise the near cache would answer later reads with what the call replaces.
    if (!this.isWrite || near === undefined) return
    if (this.length > CHECKED_MAX) core.near?.wroteMany(region)
    else
      for (let position = this.taken; position < this.length; position++) {
        const key = this.keyAt(position)
        if (typeof key === 'string') core.near?.wrote(region, key)
      }
  }

  /** Runs code that submits members, so that they get the place of this call in the order. */
  submit<S>(run: () => S): S {
    const reservation = this.#reservation
    return reservation === undefined ? run() : this.#calls.core.order.asOf(reservation.number, run)
  }

  /** After a failure, no member is sent early any more. */
  stop(): void {
    this.#state = 'stopped'
  }

  /** Has `take` throw the error in place of the next member. */
  fail(error: CacheError): void {
    this.#failure = error
    void this.close()
  }

  keyAt(position: number): unknown {
    return this.#handling.keyOf(this.#known[position] as T)
  }

  sendEarly(position: number): void {
    if (position < this.taken || this.#early.has(position) || !this.#isValid()) return
    const { pending } = this.#calls.core
    // The later call is refused, instead of this one.
    if (pending.count >= pending.max) throw overloaded(pending)
    this.#early.set(
      position,
      this.submit(() => this.#handling.sendEarly(this.#known[position] as T)),
    )
  }

  /**
   * Submits the members that an invalidation concerns, and cannot drop.
   * @returns undefined if they were few enough to be sent early, and otherwise the end of the call
   */
  submitUndroppable(isConcerned: (entry: StoredEntry) => boolean): Promise<unknown> | undefined {
    if (!this.#isValid()) return undefined
    const { core, region } = this.#calls
    this.#undroppable ??= this.#known.flatMap((member, position) => {
      const [key, tags] = [this.keyAt(position), this.#handling.undroppableTags?.(member)]
      if (tags === undefined || typeof key !== 'string') return []
      const isVersionless = this.#handling.isVersionless?.(member) === true
      return { region, key, tags: [tags].flat() as string[], position, isVersionless }
    })
    const unsent = this.#undroppable.filter((entry) => entry.position >= this.taken && isConcerned(entry))
    if (unsent.length > Math.min(PORTION_MAX, (core.pending.max - core.pending.count) / 2)) return this.#end
    for (const { key } of unsent) this.#reservation?.send(this.prefix + key)
    return undefined
  }

  /**
   * Checks all members that are known. Those of other lists are checked as they are taken.
   * @returns undefined when that is done, as for every short list: the caller then sends the first portion at once
   */
  checkAll(scheduler: Scheduler): Promise<void> | undefined {
    this.#checkUpTo(Math.min(this.length, this.#checked + CHECKED_MAX))
    return this.#checked < this.length ? nextTurn(scheduler).then(() => this.checkAll(scheduler)) : undefined
  }

  /**
   * Passes members to `add` until it returns false, or none is left.
   * @param add also gets what `sendEarly` has returned, if the member was sent early
   * @returns undefined when that is done; a promise only for lists that are read asynchronously
   * @throws CacheError of the check or the list; INVALID_ARGUMENT with any other error of the list as its cause.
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
        throw failureOfList(cause)
      }
      if (!this.#add(step, add)) return undefined
    }
  }

  /** Tells the list that nothing more is taken. */
  async close(): Promise<void> {
    this.stop()
    try {
      await this.#iterator?.return?.()
    } catch {
      // The call has failed already.
    }
  }

  #checkUpTo(end: number): void {
    for (; this.#checked < end; this.#checked++) this.#handling.check?.(this.#known[this.#checked] as T)
  }

  /** Whether members may be sent. A list with an invalid member sends none, and fails when `checkAll` comes to it. */
  #isValid(): boolean {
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
        throw failureOfList(cause)
      }
      if (!this.#add(step, add as (member: T, early: R | undefined) => boolean)) return
    }
  }

  /** Returns whether to go on. */
  #add(step: IteratorResult<T>, add: (member: T, early: R | undefined) => boolean): boolean {
    if (this.#failure !== undefined) throw this.#failure
    if (step.done === true) {
      this.#state = 'taken'
      return false
    }
    const position = this.taken++
    if (position >= this.#checked) this.#handling.check?.(step.value)
    const early = this.#early.size === 0 ? undefined : this.#early.get(position)
    if (early !== undefined) this.#early.delete(position)
    return add(step.value, early)
  }
}

function failureOfList(cause: unknown): CacheError {
  if (cause instanceof CacheError) return cause
  return new CacheError('INVALID_ARGUMENT', 'the list threw an error in place of its next member', { cause })
}
