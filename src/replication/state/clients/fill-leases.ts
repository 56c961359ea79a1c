/**
 * The leases to load entries, at the primary: for each key, one client at a time may load the value and store it
 * (docs/internals/replication.md, "Loading").
 *
 * - The lease ends when the value is stored, when its holder gives it up or loses its stream, and at the time limit of
 *   the load. It passes to the next who asks once the holder has been silent for `SILENCE_MS`.
 * - Every write and delete of the key ends it, also if nothing is stored: the loaded value may be older (R49). Expiry
 *   and eviction do not.
 * - A value is refused if one of its tags was invalidated since the lease was granted: by an invalidation stamp (a
 *   Lamport timestamp) above the stamp of the lease (R127), or by an INVALIDATE operation (R50).
 * - Only the token of the present lease stores a value (R51).
 * - One client at a time has the lease (R54).
 * - Leases exist in memory only. They end with the role of the primary, not with the partition's epoch (R55).
 *
 * Keys are identified by their hash. Two keys with one hash share a lease, so they are loaded one after the other.
 *
 * Bounds: `LEASES_MAX` leases, `TAGS_MAX` invalidated tags per lease, and `TAG_BYTES_MAX` for the tags of all leases. A
 * lease ends if an invalidation cannot be recorded within these bounds.
 */

import { type Engine, Freshness, type LargeValue } from '../../../engine/engine.ts'
import type { Clock } from '../../../kernel/clock.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import type { Operation } from '../../../wire/operations.ts'
import { Status } from '../../../wire/results.ts'
import type { Cursor } from '../../../wire/site-changes.ts'
import type { Outcome } from './outcome.ts'
import { isGrantedAfter, type PassedValues, TOKEN_NUMBERS } from './passed-values.ts'

/** A lease that is not renewed for this long may pass to another client. A live holder renews it more often. */
const SILENCE_MS = 2_000
const LEASES_MAX = 65_536
const TAGS_MAX = 1_024
const TAG_BYTES_MAX = 16 * 1024 * 1024
/** The memory that a recorded tag takes besides its bytes. */
const TAG_OVERHEAD_BYTES = 32
const EPOCHS = 2 ** 24

interface FillLease {
  readonly token: number
  readonly regionId: number
  readonly key: Uint8Array
  readonly holder: object
  readonly grantedMs: number
  /** The highest invalidation stamp when the lease was granted. */
  readonly stamp: number
  /** In a region with other sites: the tag invalidations that had begun when the lease was granted. */
  readonly tagsSeen: readonly Cursor[] | undefined
  readonly endMs: number
  /** The monotonic time from which another client may take the lease, unless the holder renews it. */
  renewByMs: number
  /** The tags that INVALIDATE has named since the lease was granted, as Latin-1 strings. */
  readonly tags: string[]
  /** The callers that are answered once the lease ends, with their tickets (passed-values.ts). */
  readonly waiting: Map<Outcome, number>
}

export class FillLeases {
  readonly passed: PassedValues
  readonly #engine: Engine
  readonly #clock: Clock
  /** By partition, then by the hash of the key. */
  readonly #leases = new Map<number, Map<number, FillLease>>()
  #count = 0
  #tagBytes = 0
  #tokenCounter = 0
  // The following flags are false only in tests that break a safety rule.
  readonly #endsOnWrite: boolean
  readonly #checksTags: boolean
  readonly #checksToken: boolean
  readonly #isExclusive: boolean
  readonly #datesLoads: boolean
  readonly #stampsAtGrant: boolean
  readonly #passesOnlyNewer: boolean

  readonly #expireSoon: () => void

  /** @param expireSoon starts a timer that calls `expire` periodically, until that returns false */
  constructor(
    engine: Engine,
    clock: Clock,
    brokenRules: BrokenRules | undefined,
    expireSoon: () => void,
    passed: PassedValues,
  ) {
    this.passed = passed
    this.#engine = engine
    this.#clock = clock
    this.#expireSoon = expireSoon
    this.#endsOnWrite = keeps(brokenRules, 'write-ends-load')
    this.#checksTags = keeps(brokenRules, 'tag-refuses-load')
    this.#checksToken = keeps(brokenRules, 'load-needs-token')
    this.#isExclusive = keeps(brokenRules, 'one-load-at-a-time')
    this.#datesLoads = keeps(brokenRules, 'load-dated-by-grant')
    this.#stampsAtGrant = keeps(brokenRules, 'load-stamped-at-grant')
    this.#passesOnlyNewer = keeps(brokenRules, 'passed-value-is-newer')
  }

  /** Whether no lease and no passed value is held or counted. */
  get isEmpty(): boolean {
    return this.#count === 0 && this.#tagBytes === 0 && this.passed.isEmpty
  }

  /**
   * Grants the lease to load the entry.
   * @returns its token; undefined if another client has the lease
   * @throws CacheError OVERLOADED
   */
  grant(
    partition: number,
    partitionEpoch: number,
    hash: number,
    regionId: number,
    holder: object,
    longestMs: number,
    key: Uint8Array,
    tagsSeen?: readonly Cursor[],
  ): number | undefined {
    const nowMs = this.#clock.monotonicMs()
    const held = this.#leases.get(partition)?.get(hash)
    if (held !== undefined) {
      if (!isOver(held, nowMs) && nowMs < held.renewByMs) return this.#isExclusive ? undefined : held.token
      this.#end(partition, hash, held)
    }
    if (this.#count >= LEASES_MAX) {
      throw new CacheError(
        'OVERLOADED',
        `clients load ${LEASES_MAX} entries of this node at the same time: try again, or add nodes`,
      )
    }
    this.#tokenCounter = (this.#tokenCounter % (TOKEN_NUMBERS - 1)) + 1
    const lease: FillLease = {
      token: (partitionEpoch % EPOCHS) * TOKEN_NUMBERS + this.#tokenCounter,
      regionId,
      // The key is copied, because a view would keep the whole request frame in memory.
      key: new Uint8Array(key),
      holder,
      grantedMs: nowMs,
      stamp: this.#engine.invalidationStamps.highest,
      tagsSeen,
      endMs: nowMs + longestMs,
      renewByMs: nowMs + SILENCE_MS,
      tags: [],
      waiting: new Map(),
    }
    const ofPartition = this.#leases.get(partition)
    if (ofPartition === undefined) this.#leases.set(partition, new Map([[hash, lease]]))
    else ofPartition.set(hash, lease)
    this.#count++
    this.#expireSoon()
    return lease.token
  }

  /**
   * Notes that a caller waits for the present lease, at most until the monotonic time `deadlineMs`.
   * @param ticket the caller's ticket from an earlier wait, or 0 if it has none
   * @returns the ticket with which the caller asks again
   */
  ticketFor(partition: number, hash: number, ticket: number, deadlineMs: number): number {
    const token = this.#leases.get(partition)?.get(hash)?.token
    if (token === undefined) return ticket
    const issued = this.#passesOnlyNewer ? token : token - 1
    const valid = isGrantedAfter(token, ticket) ? ticket : issued
    this.passed.awaited(partition, hash, valid, deadlineMs)
    return valid
  }

  /**
   * A load has ended: with a value (FILL), or with nothing found (LEASE). Wakes the waiting callers for which the
   * result is new enough. They ask again and receive it (R159).
   */
  loaded(partition: number, hash: number, op: Operation, body: Uint8Array, large?: LargeValue): void {
    if (!this.passed.offer(partition, hash, op, body, large)) return
    const waiting = this.#leases.get(partition)?.get(hash)?.waiting
    for (const [outcome, ticket] of waiting ?? []) {
      if (!isGrantedAfter(op.token, ticket)) continue
      waiting?.delete(outcome)
      outcome.complete()
    }
  }

  /** Answers `outcome` with `again` once the lease to load this entry ends, or at the outcome's deadline. */
  await(partition: number, hash: number, outcome: Outcome, ticket: number): void {
    outcome.applied = false
    outcome.status = Status.again
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease === undefined) {
      outcome.complete()
      return
    }
    outcome.wait()
    lease.waiting.set(outcome, ticket)
  }

  /** Whether the holder of this token may store a value now. @param tags the tags of the value */
  mayFill(partition: number, hash: number, token: number, tags: Iterable<Uint8Array>): boolean {
    if (!this.#checksToken) return true
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token || isOver(lease, this.#clock.monotonicMs())) return false
    return this.#isCurrent(lease, tags)
  }

  #isCurrent(lease: FillLease, tags: Iterable<Uint8Array>): boolean {
    const engine = this.#engine
    const { regionId, key, stamp } = lease
    if ((lease.tags.length === 0 && stamp === engine.invalidationStamps.highest) || !this.#checksTags)
      return true
    const nowMs = this.#clock.monotonicMs()
    for (const tag of tags) {
      if (lease.tags.length > 0 && lease.tags.includes(latin1(tag))) return false
      const hash = engine.hashTag(regionId, tag, 0, tag.length)
      if (engine.invalidationStamps.freshness(hash, stamp, key, 0, key.length, nowMs) !== Freshness.fresh)
        return false
    }
    return true
  }

  /**
   * When the load began. Its value may be older than invalidations since then (R57, R126).
   * @returns `ageMs`: whole milliseconds since then if INVALIDATE named a tag of the region meanwhile, else 0
   */
  begun(partition: number, hash: number, token: number): { ageMs: number; stamp: number } | undefined {
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token) return undefined
    const isDated = lease.tags.length > 0 && this.#datesLoads
    return {
      ageMs: isDated ? Math.ceil(this.#clock.monotonicMs() - lease.grantedMs) : 0,
      stamp: this.#stampsAtGrant ? lease.stamp : this.#engine.invalidationStamps.highest,
    }
  }

  tagsSeen(partition: number, hash: number): readonly Cursor[] {
    return this.#leases.get(partition)?.get(hash)?.tagsSeen ?? []
  }

  /** Extends the lease of a holder that is still loading. @returns whether it still has the lease */
  renew(partition: number, hash: number, token: number): boolean {
    const lease = this.#leases.get(partition)?.get(hash)
    const nowMs = this.#clock.monotonicMs()
    if (lease?.token !== token || isOver(lease, nowMs)) return false
    lease.renewByMs = nowMs + SILENCE_MS
    return true
  }

  /** The keys of a region that are being loaded, with their hashes. */
  loading(partition: number, regionId: number): { readonly hash: number; readonly key: Uint8Array }[] {
    return [...(this.#leases.get(partition) ?? [])].flatMap(([hash, lease]) =>
      lease.regionId === regionId ? [{ hash, key: lease.key }] : [],
    )
  }

  /** Ends the lease. @returns whether the value that its holder loaded, which has these tags, is still current */
  release(partition: number, hash: number, token: number, tags: Iterable<Uint8Array> = []): boolean {
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token) return false
    this.#end(partition, hash, lease)
    return this.#isCurrent(lease, tags)
  }

  /** The key was written or deleted. */
  written(partition: number, hash: number): void {
    if (this.#count === 0 || !this.#endsOnWrite) return
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease !== undefined) this.#end(partition, hash, lease)
  }

  /** Entries of a region were cleared. */
  cleared(partition: number, regionId: number): void {
    const leases = this.#leases.get(partition)
    if (leases === undefined || !this.#endsOnWrite) return
    for (const [hash, lease] of leases) if (lease.regionId === regionId) this.#end(partition, hash, lease)
  }

  invalidated(partition: number, regionId: number, tag: Uint8Array): void {
    const leases = this.#leases.get(partition)
    if (leases === undefined) return
    for (const [hash, lease] of leases) {
      if (lease.regionId !== regionId) continue
      if (lease.tags.length >= TAGS_MAX || this.#tagBytes >= TAG_BYTES_MAX) {
        this.#end(partition, hash, lease)
        continue
      }
      lease.tags.push(latin1(tag))
      this.#tagBytes += tag.length + TAG_OVERHEAD_BYTES
    }
  }

  /** This node is no longer primary of the partition. */
  left(partition: number): void {
    for (const [hash, lease] of this.#leases.get(partition) ?? []) this.#end(partition, hash, lease)
  }

  /** The stream of a client has ended. */
  gone(holder: object): void {
    if (this.#count === 0) return
    for (const [partition, leases] of this.#leases)
      for (const [hash, lease] of leases) if (lease.holder === holder) this.#end(partition, hash, lease)
  }

  /** Answers all waiting callers, which makes them ask again. */
  endWaits(): void {
    for (const leases of this.#leases.values())
      for (const { waiting } of leases.values()) answerLate(waiting, Number.POSITIVE_INFINITY)
  }

  /** Ends expired leases, and answers callers whose wait is over. @returns whether any lease or awaited key is left */
  expire(): boolean {
    const nowMs = this.#clock.monotonicMs()
    for (const [partition, leases] of this.#leases) {
      for (const [hash, lease] of leases) {
        if (isOver(lease, nowMs)) this.#end(partition, hash, lease)
        else answerLate(lease.waiting, nowMs < lease.renewByMs ? nowMs : Number.POSITIVE_INFINITY)
      }
    }
    return this.passed.expire(nowMs) || this.#count > 0
  }

  close(): void {
    for (const partition of [...this.#leases.keys()]) this.left(partition)
    this.passed.expire(Number.POSITIVE_INFINITY)
  }

  #end(partition: number, hash: number, lease: FillLease): void {
    const leases = this.#leases.get(partition)
    if (leases?.get(hash) !== lease) return
    leases.delete(hash)
    if (leases.size === 0) this.#leases.delete(partition)
    this.#count--
    for (const tag of lease.tags) this.#tagBytes -= tag.length + TAG_OVERHEAD_BYTES
    for (const outcome of lease.waiting.keys()) outcome.complete()
  }
}

function latin1(tag: Uint8Array): string {
  return Buffer.from(tag).toString('latin1')
}

function isOver(lease: FillLease, nowMs: number): boolean {
  return lease.endMs <= nowMs
}

function answerLate(waiting: Map<Outcome, number>, nowMs: number): void {
  for (const outcome of waiting.keys()) {
    if (outcome.deadlineMs > nowMs) continue
    waiting.delete(outcome)
    outcome.complete()
  }
}
