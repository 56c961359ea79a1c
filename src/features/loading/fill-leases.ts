/**
 * When many clients miss the same key, only one should load it from the data source. The primary grants that client a
 * *fill lease*, which is identified by a token, and the other clients wait (docs/internals/features/loading.md).
 *
 * - The lease ends when the value is stored, when its holder gives it up or loses its stream, and at the time limit of
 *   the load. Another client may take the lease once the holder has been silent for `RENEW_WITHIN_MS`.
 * - Every write and delete of the key ends the lease, even without an entry: the load may be outdated (R49). Expiry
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

import { type Engine, Freshness, type LargeValue } from '../../engine/engine.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Outcome } from '../../replication/state/clients/outcome.ts'
import type { Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { Cursor } from '../../wire/site-changes.ts'
import { isGrantedAfter, type PassedValues, TOKENS_PER_EPOCH } from './passed-values.ts'

/** A lease that is not renewed for this long may pass to another client. A live holder renews it more often. */
const RENEW_WITHIN_MS = 2_000
const LEASES_MAX = 65_536
const TAGS_MAX = 1_024
const TAG_BYTES_MAX = 16 * 1024 * 1024
/** The memory that a recorded tag takes besides its bytes. */
const TAG_OVERHEAD_BYTES = 32
/** A token contains the partition epoch modulo this number, so that it stays a safe integer. */
const EPOCH_MODULUS = 2 ** 24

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
  readonly waiters: Map<Outcome, number>
}

export class FillLeases {
  /** The results of loads, kept briefly for the callers that waited for them. */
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
  readonly #backdatesLoads: boolean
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
    this.#endsOnWrite = isRuleEnabled(brokenRules, 'write-ends-load')
    this.#checksTags = isRuleEnabled(brokenRules, 'tag-refuses-load')
    this.#checksToken = isRuleEnabled(brokenRules, 'load-needs-token')
    this.#isExclusive = isRuleEnabled(brokenRules, 'one-load-at-a-time')
    this.#backdatesLoads = isRuleEnabled(brokenRules, 'load-dated-by-grant')
    this.#stampsAtGrant = isRuleEnabled(brokenRules, 'load-stamped-at-grant')
    this.#passesOnlyNewer = isRuleEnabled(brokenRules, 'passed-value-is-newer')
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
    loadTimeoutMs: number,
    key: Uint8Array,
    tagsSeen?: readonly Cursor[],
  ): number | undefined {
    const nowMs = this.#clock.monotonicMs()
    const currentLease = this.#leases.get(partition)?.get(hash)
    if (currentLease !== undefined) {
      if (!hasExpired(currentLease, nowMs) && nowMs < currentLease.renewByMs)
        return this.#isExclusive ? undefined : currentLease.token
      this.#end(partition, hash, currentLease)
    }
    if (this.#count >= LEASES_MAX) {
      throw new CacheError(
        'OVERLOADED',
        `clients load ${LEASES_MAX} entries of this node at the same time: try again, or add nodes`,
      )
    }
    this.#tokenCounter = (this.#tokenCounter % (TOKENS_PER_EPOCH - 1)) + 1
    const lease: FillLease = {
      token: (partitionEpoch % EPOCH_MODULUS) * TOKENS_PER_EPOCH + this.#tokenCounter,
      regionId,
      // The key is copied, because a view would keep the whole request frame in memory.
      key: new Uint8Array(key),
      holder,
      grantedMs: nowMs,
      stamp: this.#engine.invalidationStamps.highest,
      tagsSeen,
      endMs: nowMs + loadTimeoutMs,
      renewByMs: nowMs + RENEW_WITHIN_MS,
      tags: [],
      waiters: new Map(),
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
    const newTicket = this.#passesOnlyNewer ? token : token - 1
    const callerTicket = isGrantedAfter(token, ticket) ? ticket : newTicket
    this.passed.addWaiter(partition, hash, callerTicket, deadlineMs)
    return callerTicket
  }

  /**
   * Handles the end of a load: a FILL operation with the value, or a LEASE operation if nothing was found. Wakes the
   * waiting callers for which the result is new enough, so that they ask again and receive it (R159).
   */
  onLoadEnded(partition: number, hash: number, op: Operation, body: Uint8Array, large?: LargeValue): void {
    if (!this.passed.offer(partition, hash, op, body, large)) return
    this.#wakeWaiters(partition, hash, op.token)
  }

  /** Lets the callers that have now waited for two loads in vain load by themselves (R54). */
  onLoadFailed(partition: number, hash: number, token: number): void {
    this.passed.recordFailure(partition, hash, token)
    this.#wakeWaiters(partition, hash, token)
  }

  /** Wakes the callers that were waiting already when the lease with this token was granted. */
  #wakeWaiters(partition: number, hash: number, token: number): void {
    const waiters = this.#leases.get(partition)?.get(hash)?.waiters
    for (const [outcome, ticket] of waiters ?? []) {
      if (!isGrantedAfter(token, ticket)) continue
      waiters?.delete(outcome)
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
    lease.waiters.set(outcome, ticket)
  }

  /** Whether the holder of this token may store a value now. @param tags the tags of the value */
  mayFill(partition: number, hash: number, token: number, tags: Iterable<Uint8Array>): boolean {
    if (!this.#checksToken) return true
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token || hasExpired(lease, this.#clock.monotonicMs())) return false
    return this.#areTagsStillValid(lease, tags)
  }

  #areTagsStillValid(lease: FillLease, tags: Iterable<Uint8Array>): boolean {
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
   * Tells when the load began, because its value must count as older than all later invalidations (R57, R126).
   * @returns the lease's invalidation stamp and age. The age is 0 unless INVALIDATE has named a tag of the region
   * since.
   */
  loadStart(partition: number, hash: number, token: number): { ageMs: number; stamp: number } | undefined {
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token) return undefined
    const isBackdated = lease.tags.length > 0 && this.#backdatesLoads
    return {
      ageMs: isBackdated ? Math.ceil(this.#clock.monotonicMs() - lease.grantedMs) : 0,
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
    if (lease?.token !== token || hasExpired(lease, nowMs)) return false
    lease.renewByMs = nowMs + RENEW_WITHIN_MS
    return true
  }

  /** The keys of a region that are being loaded, with their hashes. */
  keysBeingLoaded(
    partition: number,
    regionId: number,
  ): { readonly hash: number; readonly key: Uint8Array }[] {
    return [...(this.#leases.get(partition) ?? [])].flatMap(([hash, lease]) =>
      lease.regionId === regionId ? [{ hash, key: lease.key }] : [],
    )
  }

  /** Ends the lease. @returns whether the value that its holder loaded, which has these tags, is still current */
  release(partition: number, hash: number, token: number, tags: Iterable<Uint8Array> = []): boolean {
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease?.token !== token) return false
    this.#end(partition, hash, lease)
    return this.#areTagsStillValid(lease, tags)
  }

  /** Ends the lease of a key that was written or deleted. */
  onKeyWritten(partition: number, hash: number): void {
    if (this.#count === 0 || !this.#endsOnWrite) return
    const lease = this.#leases.get(partition)?.get(hash)
    if (lease !== undefined) this.#end(partition, hash, lease)
  }

  /** Ends the leases of a region that was cleared, or only those of the keys with a prefix. */
  onRegionCleared(partition: number, regionId: number, prefix: Uint8Array = new Uint8Array(0)): void {
    const leases = this.#leases.get(partition)
    if (leases === undefined || !this.#endsOnWrite) return
    for (const [hash, lease] of leases)
      if (lease.regionId === regionId && prefix.every((byte, i) => lease.key[i] === byte))
        this.#end(partition, hash, lease)
  }

  onTagInvalidated(partition: number, regionId: number, tag: Uint8Array): void {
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

  /** Ends the leases of a partition of which this node is no longer primary. */
  endPartitionLeases(partition: number): void {
    for (const [hash, lease] of this.#leases.get(partition) ?? []) this.#end(partition, hash, lease)
  }

  /** Ends the leases of a client whose stream has closed. */
  endClientLeases(holder: object): void {
    if (this.#count === 0) return
    for (const [partition, leases] of this.#leases)
      for (const [hash, lease] of leases) if (lease.holder === holder) this.#end(partition, hash, lease)
  }

  /** Answers all waiting callers, which makes them ask again. */
  endWaits(): void {
    for (const leases of this.#leases.values())
      for (const { waiters } of leases.values()) answerOverdue(waiters, Number.POSITIVE_INFINITY)
  }

  /** Ends expired leases, and answers callers whose wait is over. @returns whether any lease or awaited key is left */
  expire(): boolean {
    const nowMs = this.#clock.monotonicMs()
    for (const [partition, leases] of this.#leases) {
      for (const [hash, lease] of leases) {
        if (hasExpired(lease, nowMs)) this.#end(partition, hash, lease)
        else answerOverdue(lease.waiters, nowMs < lease.renewByMs ? nowMs : Number.POSITIVE_INFINITY)
      }
    }
    return this.passed.expire(nowMs) || this.#count > 0
  }

  close(): void {
    for (const partition of [...this.#leases.keys()]) this.endPartitionLeases(partition)
    this.passed.expire(Number.POSITIVE_INFINITY)
  }

  #end(partition: number, hash: number, lease: FillLease): void {
    const leases = this.#leases.get(partition)
    if (leases?.get(hash) !== lease) return
    leases.delete(hash)
    if (leases.size === 0) this.#leases.delete(partition)
    this.#count--
    for (const tag of lease.tags) this.#tagBytes -= tag.length + TAG_OVERHEAD_BYTES
    for (const outcome of lease.waiters.keys()) outcome.complete()
  }
}

function latin1(tag: Uint8Array): string {
  return Buffer.from(tag).toString('latin1')
}

function hasExpired(lease: FillLease, nowMs: number): boolean {
  return lease.endMs <= nowMs
}

function answerOverdue(waiters: Map<Outcome, number>, nowMs: number): void {
  for (const outcome of waiters.keys()) {
    if (outcome.deadlineMs > nowMs) continue
    waiters.delete(outcome)
    outcome.complete()
  }
}
