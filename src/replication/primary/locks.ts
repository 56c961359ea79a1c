/**
 * Grants locks at the primary (docs/internals/replication.md, "Locks").
 *
 * - A grant is a logged entry of a hidden region. Its version, counted from the founding of the cluster, is the fencing
 *   token (R85). It is answered once a quorum holds it (R86).
 * - Who has the lock, until when, and who waits is in memory. Extensions are not logged: a new primary gives each lock its
 *   whole time again (R87, R88).
 * - After a loss of the partition no lock is granted for `LOCK_TTL_MS_MAX` (R89).
 * - Only who names the grant ends or extends it (R90). Clients get the lock in the order in which they asked (R91).
 *
 * Cost: one logged write for a grant, one for a release; one for both if somebody waits.
 * Bounds: `LOCKS_MAX` locks and `WAITING_MAX` waiting clients of a node.
 */

import { NO_ENTRY } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { foundedMsOf } from '../../topology/cluster-id.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import {
  type Attempt,
  type ClientName,
  isSameToken,
  LOCK_TTL_MS_MAX,
  type LockToken,
  NO_TOKEN,
  writeAttempt,
  writeClientName,
  writeListedLock,
} from '../../wire/locks.ts'
import { Status } from '../../wire/results.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import { EffectKind, type SetFields, writeEffectStart, writeKey, writeSetStart } from '../log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../log/replication-log.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { NodeState } from '../state/node-state.ts'
import { isLockRegion, lockRegionOf, MARKS_REGION, ownerOf } from '../state/regions/hidden-regions.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { LinearizableReads } from './linearizable-reads.ts'
import { type LockName, LockQueue, type Waiter } from './lock-queue.ts'
import type { PendingOutcomes } from './pending-outcomes.ts'
import { attemptOf, NO_NAME } from './stored-lock.ts'

export interface LocksParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly outcomes: PendingOutcomes
  readonly reads: LinearizableReads
  readonly selfFencing: SelfFencing
  /** Has `expire` called every now and then, until it returns false. */
  expireSoon(): void
}

export interface LockRequest {
  readonly attempt: Attempt
  readonly ttlMs: number
  /** 0: the answer is given at once. */
  readonly waitMs: number
  readonly outcome: Outcome
  /** The client's stream. */
  readonly client: object
  /** Stored with the grant, so that later primaries know it. */
  readonly clientName: ClientName
}

const LOCKS_MAX = 65_536
const WAITING_MAX = 65_536
/** Bytes of locks in one answer to LOCKS. */
const LIST_BYTES = 64 * 1024
const MARK = new Uint8Array(1)

export class Locks {
  readonly #parts: LocksParts
  /** By partition, then by name. */
  readonly #locks = new Map<number, Map<string, LockQueue>>()
  /** Those for which somebody waits. */
  readonly #contended = new Set<LockQueue>()
  /** Partitions that this node has begun to serve, whose locks are still to be read from memory. */
  readonly #begun = new Map<number, Replica>()
  readonly #value = new ByteWriter(64)
  #size = 0
  #waiting = 0
  #isClosed = false
  /** Test switch: counts grants, in place of their versions. */
  #grants = 0
  readonly #numbersByVersion: boolean
  readonly #answersAtQuorum: boolean
  readonly #extendsUnderLease: boolean
  readonly #renewsAll: boolean
  readonly #waitsAfterLoss: boolean
  readonly #marksEndOfWait: boolean
  readonly #checksToken: boolean
  readonly #keepsPlaces: boolean

  constructor(parts: LocksParts) {
    this.#parts = parts
    const { brokenRules } = parts
    this.#numbersByVersion = keeps(brokenRules, 'lock-token-is-version')
    this.#answersAtQuorum = keeps(brokenRules, 'lock-held-by-quorum')
    this.#extendsUnderLease = keeps(brokenRules, 'lock-extended-under-lease')
    this.#renewsAll = keeps(brokenRules, 'lock-renewed-by-takeover')
    this.#waitsAfterLoss = keeps(brokenRules, 'lock-waits-after-loss')
    this.#marksEndOfWait = keeps(brokenRules, 'lock-wait-is-marked')
    this.#checksToken = keeps(brokenRules, 'lock-names-grant')
    this.#keepsPlaces = keeps(brokenRules, 'lock-keeps-place')
  }

  /** Requests that wait for a lock. */
  get waiting(): number {
    return this.#waiting
  }

  /** Grants the lock, perhaps later. Answers `again` if the client has waited for as long as it asked. */
  lock(replica: Replica, name: LockName, request: LockRequest): void {
    const { attempt, outcome, waitMs, ttlMs, client, clientName } = request
    const nowMs = this.#parts.clock.monotonicMs()
    const known = this.#find(replica, name)
    if (known?.isHeldBy(attempt) && nowMs < known.endMs) {
      // The answer to an earlier request was lost, or is under way.
      outcome.applied = false
      this.#extended(known, outcome, nowMs)
      return
    }
    if (this.#waiting >= WAITING_MAX)
      throw new CacheError(
        'OVERLOADED',
        `${WAITING_MAX} clients wait for locks of this node: try again later`,
      )
    const lock = known ?? this.#add(new LockQueue(replica, name))
    const waiter = { attempt, ttlMs, outcome, client, clientName, arrivedMs: nowMs, untilMs: nowMs + waitMs }
    const former = this.#count(lock, () => lock.join(waiter, this.#keepsPlaces))
    if (former !== undefined) answerAgain(former)
    this.#next(lock, nowMs)
    if (!lock.isAwaitedBy(attempt)) return
    if (waitMs > 0) {
      outcome.wait()
      this.#parts.expireSoon()
      return
    }
    this.#count(lock, () => lock.leave(attempt))
    answerAgain(outcome)
  }

  /**
   * Ends the grant with this token. With NO_TOKEN the attempt gives up, whether it still waits or has the lock. Answers
   * `absent` if there was no such grant.
   * @returns whether it was taken from another client
   */
  unlock(replica: Replica, name: LockName, attempt: Attempt, token: LockToken, outcome: Outcome): boolean {
    const lock = this.#find(replica, name)
    let isBroken = false
    const isByToken = !isSameToken(token, NO_TOKEN)
    if (lock?.isHeld && (!this.#checksToken || (isByToken ? lock.isGrant(token) : lock.isHeldBy(attempt)))) {
      if (!this.#mayOrder(replica))
        throw new CacheError('UNAVAILABLE', 'the partition is moving to another node: try again')
      isBroken = !lock.isHeldBy(attempt)
      this.#release(lock)
    } else {
      const waiting = lock === undefined ? undefined : this.#count(lock, () => lock.leave(attempt))
      if (waiting !== undefined) answerAgain(waiting)
      outcome.status = Status.absent
      outcome.applied = false
    }
    outcome.waitSequence = replica.lastSequence
    this.#parts.outcomes.add(replica, outcome, 'quorum')
    return isBroken
  }

  /** Gives the holder the whole time again. Answers `absent` if the lock is no longer its. */
  extend(replica: Replica, name: LockName, token: LockToken, outcome: Outcome): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const lock = this.#find(replica, name)
    if (lock?.isGrant(token) && nowMs < lock.endMs) {
      this.#extended(lock, outcome, nowMs)
      return
    }
    outcome.status = Status.absent
    outcome.shows(replica.lastSequence)
    this.#parts.reads.admit(replica, outcome, 'lease')
  }

  /** Appends locks of a region in one partition, from number `from` on: their count, the next number (0: none), each. */
  list(
    replica: Replica,
    regionId: number,
    from: number,
    w: ByteWriter,
    isShown: (key: Uint8Array) => boolean,
    withNames = false,
  ): void {
    this.#readBegun()
    const nowMs = this.#parts.clock.monotonicMs()
    const held = [...(this.#locks.get(replica.partition)?.values() ?? [])].filter(
      ({ name, endMs, isHeld }) => name.regionId === regionId && isHeld && endMs > nowMs && isShown(name.key),
    )
    const listed = new ByteWriter(256)
    const names = new ByteWriter(256)
    let next = from
    while (next < held.length && listed.length + names.length < LIST_BYTES) {
      const { name, token, holder, endMs, waiting } = held[next++] as LockQueue
      const leftMs = Math.ceil(endMs - nowMs)
      writeListedLock(listed, name.key, { token, holder: holder as Attempt, leftMs, waiting })
      if (withNames) writeClientName(names, this.#holderName(replica, name))
    }
    w.varint(Math.max(0, next - from))
    w.varint(next < held.length ? next : 0)
    w.raw(listed.bytes, 0, listed.length)
    w.raw(names.bytes, 0, names.length)
  }

  /** This node serves the partition, after another one or after a loss. */
  began(replica: Replica): void {
    replica.servesSinceMs = this.#parts.clock.monotonicMs()
    if (this.#begun.size === 0) this.#parts.scheduler.endOfTurn(() => this.#readBegun())
    this.#begun.set(replica.partition, replica)
  }

  /** This node is no longer primary of the partition. Who waits asks the next one. */
  left(partition: number): void {
    this.#begun.delete(partition)
    for (const lock of [...(this.#locks.get(partition)?.values() ?? [])]) {
      const waiting = this.#count(lock, () => lock.close())
      for (const outcome of waiting)
        outcome.fail(
          new CacheError('NOT_PRIMARY', 'another node became primary: send the request to that node'),
        )
    }
  }

  /** The stream of a client has ended. */
  gone(client: object): void {
    const nowMs = this.#parts.clock.monotonicMs()
    for (const lock of this.#contended) lock.gone(client, nowMs)
  }

  /** Passes on locks that are over, and answers those who have waited long enough. @returns whether anybody waits */
  expire(): boolean {
    const nowMs = this.#parts.clock.monotonicMs()
    for (const lock of this.#contended) {
      this.#next(lock, nowMs)
      for (const outcome of this.#count(lock, () => lock.expire(nowMs))) answerAgain(outcome)
    }
    return this.#contended.size > 0
  }

  /** Tells all who wait to ask again. */
  endWaits(): void {
    for (const lock of this.#contended)
      for (const outcome of this.#count(lock, () => lock.expire(Number.POSITIVE_INFINITY)))
        answerAgain(outcome)
  }

  /** Removes locks that are over and that nobody wants. To be called every quarter of a second. */
  tick(): void {
    if (this.#size === 0) return
    const nowMs = this.#parts.clock.monotonicMs()
    for (const locks of this.#locks.values()) {
      for (const lock of locks.values()) {
        if (lock.isHeld && lock.endMs <= nowMs && lock.waiting === 0 && this.#mayOrder(lock.replica))
          this.#release(lock)
      }
    }
  }

  close(): void {
    this.#isClosed = true
    for (const partition of [...this.#locks.keys()]) this.left(partition)
  }

  #find({ partition }: Replica, name: LockName): LockQueue | undefined {
    this.#readBegun()
    return this.#locks.get(partition)?.get(idOf(name))
  }

  #holderName({ partition }: Replica, { regionId, key }: LockName): ClientName {
    const { engine } = this.#parts
    const region = lockRegionOf(regionId)
    const entry = engine.find(
      partition,
      region,
      engine.hashKey(region, key, 0, key.length),
      key,
      0,
      key.length,
    )
    return entry === NO_ENTRY ? NO_NAME : attemptOf(engine, entry).clientName
  }

  /** @throws CacheError OVERLOADED */
  #add(lock: LockQueue): LockQueue {
    if (this.#size >= LOCKS_MAX)
      throw new CacheError('OVERLOADED', `this node has ${LOCKS_MAX} locks: release some, or add nodes`)
    const { partition } = lock.replica
    const locks = this.#locks.get(partition)
    if (locks === undefined) this.#locks.set(partition, new Map([[idOf(lock.name), lock]]))
    else locks.set(idOf(lock.name), lock)
    this.#size++
    return lock
  }

  /** Changes who has the lock or waits for it. It is forgotten if nobody does. */
  #count<T>(lock: LockQueue, change: () => T): T {
    const before = lock.waiting
    const result = change()
    this.#waiting += lock.waiting - before
    if (lock.waiting > 0) this.#contended.add(lock)
    else this.#contended.delete(lock)
    if (lock.waiting > 0 || lock.isHeld) return result
    const { partition } = lock.replica
    const locks = this.#locks.get(partition)
    if (locks?.delete(idOf(lock.name))) this.#size--
    if (locks?.size === 0) this.#locks.delete(partition)
    return result
  }

  /** Grants the lock to the first who waits, if it is free or over. @returns whether it did */
  #next(lock: LockQueue, nowMs: number): boolean {
    if (lock.isHeld && nowMs < lock.endMs) return false
    const waiter = lock.first()
    if (waiter?.outcome === undefined || !this.#mayGrant(lock.replica, lock.name.regionId, nowMs))
      return false
    return this.#grant(lock, waiter, waiter.outcome, nowMs)
  }

  #grant(lock: LockQueue, waiter: Waiter, outcome: Outcome, nowMs: number): boolean {
    const { attempt, ttlMs, arrivedMs } = waiter
    const { replica, name } = lock
    const value = this.#value
    value.clear()
    writeAttempt(value, attempt)
    value.varint(ttlMs)
    const { current } = this.#parts.topology
    if (current !== undefined && isSupported(current, 'lockHolders'))
      writeClientName(value, waiter.clientName)
    try {
      this.#store(replica, lockRegionOf(name.regionId), name.key, outcome)
    } catch (error) {
      this.#count(lock, () => lock.leave(attempt))
      outcome.fail(toCacheError(error))
      return false
    }
    const { partitionEpoch: epoch, lastSequence: sequence } = replica
    const token = this.#numbersByVersion
      ? this.#tokenOf(epoch, sequence)
      : { epoch: 1, sequence: ++this.#grants }
    this.#count(lock, () => {
      lock.leave(attempt)
      lock.hold(attempt, token, ttlMs, nowMs + ttlMs)
    })
    tell(outcome, token, nowMs - arrivedMs)
    // It may have been allowed to wait for hours, but not for the quorum.
    outcome.deadlineMs = Math.min(outcome.deadlineMs, nowMs + LOCK_TTL_MS_MAX)
    if (this.#answersAtQuorum) this.#parts.reads.admit(replica, outcome, 'lease')
    else outcome.complete()
    return true
  }

  /** Epochs rise more slowly than milliseconds, so a later cluster starts above every token of an earlier one. */
  #tokenOf(epoch: number, sequence: number): LockToken {
    return { epoch: foundedMsOf(this.#parts.topology.current?.clusterId ?? '') + epoch, sequence }
  }

  /** Passes the lock on, or removes it. */
  #release(lock: LockQueue): void {
    const { replica, name } = lock
    lock.endMs = Number.NEGATIVE_INFINITY
    // One record says both: the next holder's entry replaces this one.
    if (this.#next(lock, this.#parts.clock.monotonicMs())) return
    const { log, shipping } = this.#parts
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.deleted, undefined, NO_NUMBER)
    writeKey(w, lockRegionOf(name.regionId), name.key, 0, name.key.length)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    this.#count(lock, () => lock.free())
  }

  /** The holder has its whole time again, unless another node is primary (R87). */
  #extended(lock: LockQueue, outcome: Outcome, nowMs: number): void {
    const { replica, token } = lock
    lock.endMs = nowMs + lock.ttlMs
    tell(outcome, token, 0)
    outcome.waitSequence = token.sequence
    if (this.#extendsUnderLease) this.#parts.reads.admit(replica, outcome, 'lease')
    else outcome.complete()
  }

  /** Whether the node may write to the log of the partition now. */
  #mayOrder(replica: Replica): boolean {
    const { selfFencing } = this.#parts
    selfFencing.look()
    return replica.role === 'primary' && !replica.frozen && !selfFencing.isIsolated
  }

  #mayGrant(replica: Replica, regionId: number, nowMs: number): boolean {
    const needed = Math.max(this.#parts.regions.get(regionId)?.minInSync ?? 1, replica.quorum)
    return (
      this.#mayOrder(replica) &&
      this.#parts.shipping.available(replica) >= needed &&
      this.#isOpen(replica, nowMs)
    )
  }

  /**
   * After a loss of the partition nobody knows who had locks. None is granted until all of them are over (R89). A logged
   * entry marks the end of the wait, so that later primaries know of it (R92).
   */
  #isOpen(replica: Replica, nowMs: number): boolean {
    const { engine } = this.#parts
    const { partition } = replica
    const lostAt = this.#lostAt(partition)
    if (lostAt === 0 || !this.#waitsAfterLoss) return true
    if (engine.hasRegion(MARKS_REGION)) {
      const hash = engine.hashKey(MARKS_REGION, MARK, 0, MARK.length)
      const mark = engine.find(partition, MARKS_REGION, hash, MARK, 0, MARK.length)
      if (mark !== NO_ENTRY && engine.versionEpoch(mark) >= lostAt) return true
    }
    if (!this.#marksEndOfWait && lostAt < replica.termEpoch) return true
    if (nowMs < replica.servesSinceMs + LOCK_TTL_MS_MAX) return false
    this.#value.clear()
    this.#store(replica, MARKS_REGION, MARK, undefined)
    return true
  }

  /** The epoch in which the partition started over; 0: it was never lost. */
  #lostAt(partition: number): number {
    return this.#parts.topology.current?.partitions[partition]?.recoveredAt ?? 0
  }

  /** Logs an entry with the bytes of `#value`. */
  #store(replica: Replica, regionId: number, key: Uint8Array, outcome: Outcome | undefined): void {
    const { log, shipping } = this.#parts
    const createdAtMs = log.timeMs(replica)
    const w = log.effect
    w.clear()
    writeSetStart(w, undefined, NO_NUMBER, regionId, key, 0, key.length, { ...PLAIN, createdAtMs }, false)
    w.varint(this.#value.length)
    w.raw(this.#value.bytes, 0, this.#value.length)
    shipping.append(replica, outcome, createdAtMs, undefined)
  }

  /** Reads the locks of partitions that this node has begun to serve. Each has its whole time again (R88). */
  #readBegun(): void {
    if (this.#begun.size === 0 || this.#isClosed) return
    const { engine } = this.#parts
    const begun = [...this.#begun.values()]
    this.#begun.clear()
    for (const regionId of engine.regionIds().filter(isLockRegion)) {
      for (const [replica, entry] of begun.flatMap((one) =>
        Array.from(engine.pinnedEntries(one.partition, regionId), (e) => [one, e] as const),
      )) {
        const key = new ByteWriter(64)
        engine.copyKey(entry, key)
        const { attempt, ttlMs } = attemptOf(engine, entry)
        const epoch = engine.versionEpoch(entry)
        const token = this.#tokenOf(epoch, engine.versionSequence(entry))
        const grantedMs = engine.createdAtMs(entry) - replica.clock.offsetMs
        const sinceMs = this.#renewsAll ? replica.servesSinceMs : grantedMs
        // What was granted before a loss is void: others may have been granted since.
        const isVoid = epoch < this.#lostAt(replica.partition)
        const lock = new LockQueue(replica, { regionId: ownerOf(regionId), key: key.toBytes() })
        lock.hold(attempt, token, ttlMs, isVoid ? Number.NEGATIVE_INFINITY : sinceMs + ttlMs)
        this.#add(lock)
      }
    }
  }
}

const PLAIN: SetFields = {
  codec: 0,
  createdAtMs: 0,
  expiresAtMs: 0,
  graceMs: 0,
  tagCount: 0,
  tags: undefined,
  tagsStart: 0,
  tagsEnd: 0,
}

/**
 * @param waitedMs how long the client has waited here. It need not count that as time of the lock
 */
function tell(outcome: Outcome, token: LockToken, waitedMs: number): void {
  outcome.partitionEpoch = token.epoch
  outcome.sequence = token.sequence
  outcome.number = Math.max(0, Math.floor(waitedMs))
}

function answerAgain(outcome: Outcome): void {
  outcome.applied = false
  outcome.status = Status.again
  outcome.complete()
}

function idOf({ regionId, key }: LockName): string {
  return `${regionId} ${Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1')}`
}
