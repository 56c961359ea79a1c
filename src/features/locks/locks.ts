/**
 * Grants locks at the primary (docs/internals/features/locks.md).
 *
 * - A grant is logged as an entry of a hidden region. The fencing token is the version of that entry, offset by the
 *   founding time of the cluster (R85). The client is answered once a quorum holds the entry (R86).
 * - Expiry times and waiting clients exist only in the primary's memory. Extensions are not logged, so a new primary
 *   restarts the time to live of each lock (R87, R88).
 * - After a partition has lost its data, no lock is granted for `LOCK_TTL_MS_MAX`, since holders are unknown (R89).
 * - A release or extension must name the grant, so that a former holder cannot affect the present one (R90).
 * - Clients get the lock in the order in which they asked (R91).
 *
 * Cost: a grant and a release each log one write. Passing a lock to a waiting client logs one write for both.
 * Bounds: a node grants no new lock while it has `LOCKS_MAX`, and has at most `WAITING_MAX` waiting clients. It takes
 * over the locks of another node in any case, because their holders rely on them.
 */

import { NO_ENTRY } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import {
  EffectKind,
  type SetFields,
  writeEffectStart,
  writeKey,
  writeSetStart,
} from '../../replication/log/effects.ts'
import { NO_NUMBER, type ReplicationLog } from '../../replication/log/replication-log.ts'
import type { LinearizableReads } from '../../replication/primary/linearizable-reads.ts'
import type { PendingOutcomes } from '../../replication/primary/pending-outcomes.ts'
import { minInSyncOf } from '../../replication/primary/write-admission.ts'
import type { Outcome } from '../../replication/state/clients/outcome.ts'
import type { SelfFencing } from '../../replication/state/cluster/self-fencing.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import {
  isLockRegion,
  LOCK_MARKERS_REGION,
  lockRegionOf,
  userRegionOf,
} from '../../replication/state/regions/hidden-regions.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { foundedMsOf } from '../../topology/cluster-id.ts'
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
import { type LockName, LockQueue, type Waiter } from './lock-queue.ts'
import { NO_CLIENT_NAME, readStoredLock } from './stored-lock.ts'

export interface LocksParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly outcomes: PendingOutcomes
  readonly reads: LinearizableReads
  readonly selfFencing: SelfFencing
  /** Starts a timer that calls `expire` until it returns false. */
  expireSoon(): void
}

export interface LockRequest {
  readonly attempt: Attempt
  readonly ttlMs: number
  /** How long the request may wait for the lock. With 0, it is answered at once. */
  readonly waitMs: number
  readonly outcome: Outcome
  /** The client's stream. */
  readonly client: object
  /** The name is stored with the grant, so that later primaries can also report who holds the lock. */
  readonly clientName: ClientName
}

const LOCKS_MAX = 65_536
const WAITING_MAX = 65_536
/** The size at which a page of the list of locks ends. */
const LIST_PAGE_BYTES = 64 * 1024
/** The key of the entry which records that the wait after a data loss is over. */
const WAIT_OVER_KEY = new Uint8Array(1)

export class Locks {
  readonly #parts: LocksParts
  /** The locks that are held or awaited, by partition and then by name. */
  readonly #locks = new Map<number, Map<string, LockQueue>>()
  /** The locks for which a client waits. */
  readonly #contendedLocks = new Set<LockQueue>()
  /** Partitions that this node has begun to serve, and whose locks have not been restored from their entries yet. */
  readonly #replicasToRestore = new Map<number, Replica>()
  readonly #entryValue = new ByteWriter(64)
  #lockCount = 0
  #waiterCount = 0
  #isClosed = false
  /** Counts grants. Tests that break the rule `lock-token-is-version` use this count as the token. */
  #grantCount = 0
  /** The following flags are false only in tests that break their rules. */
  readonly #usesVersionAsToken: boolean
  readonly #answersAtQuorum: boolean
  readonly #extendsUnderLease: boolean
  readonly #renewsOnTakeover: boolean
  readonly #waitsAfterLoss: boolean
  readonly #marksEndOfWait: boolean
  readonly #checksToken: boolean
  readonly #keepsPlaces: boolean

  constructor(parts: LocksParts) {
    this.#parts = parts
    const { brokenRules } = parts
    this.#usesVersionAsToken = isRuleEnabled(brokenRules, 'lock-token-is-version')
    this.#answersAtQuorum = isRuleEnabled(brokenRules, 'lock-held-by-quorum')
    this.#extendsUnderLease = isRuleEnabled(brokenRules, 'lock-extended-under-lease')
    this.#renewsOnTakeover = isRuleEnabled(brokenRules, 'lock-renewed-by-takeover')
    this.#waitsAfterLoss = isRuleEnabled(brokenRules, 'lock-waits-after-loss')
    this.#marksEndOfWait = isRuleEnabled(brokenRules, 'lock-wait-is-marked')
    this.#checksToken = isRuleEnabled(brokenRules, 'lock-names-grant')
    this.#keepsPlaces = isRuleEnabled(brokenRules, 'lock-keeps-place')
  }

  /** The number of clients that wait for a lock. */
  get waiting(): number {
    return this.#waiterCount
  }

  /** Grants the lock now, or when it becomes free. Answers with the status `again` if `waitMs` passes first. */
  lock(replica: Replica, name: LockName, request: LockRequest): void {
    const { attempt, outcome, waitMs, ttlMs, client, clientName } = request
    const nowMs = this.#parts.clock.monotonicMs()
    const existingLock = this.#find(replica, name)
    if (existingLock?.isHeldBy(attempt) && nowMs < existingLock.endMs) {
      // This is a retry by the holder: the answer to its earlier request was lost, or is still under way.
      outcome.applied = false
      this.#renew(existingLock, outcome, nowMs)
      return
    }
    if (this.#waiterCount >= WAITING_MAX)
      throw new CacheError(
        'OVERLOADED',
        `${WAITING_MAX} clients wait for locks of this node: try again later`,
      )
    if (existingLock === undefined && this.#lockCount >= LOCKS_MAX)
      throw new CacheError('OVERLOADED', `this node has ${LOCKS_MAX} locks: release some, or add nodes`)
    const lock = existingLock ?? this.#add(new LockQueue(replica, name))
    const waiter = { attempt, ttlMs, outcome, client, clientName, arrivedMs: nowMs, untilMs: nowMs + waitMs }
    const replacedOutcome = this.#update(lock, () => lock.join(waiter, this.#keepsPlaces))
    if (replacedOutcome !== undefined) askToRetry(replacedOutcome)
    this.#grantNext(lock, nowMs)
    if (!lock.isAwaitedBy(attempt)) return
    if (waitMs > 0) {
      outcome.wait()
      this.#parts.expireSoon()
      return
    }
    this.#update(lock, () => lock.leave(attempt))
    askToRetry(outcome)
  }

  /**
   * Releases the lock if it is held with this token. With NO_TOKEN, the client cancels its attempt to acquire the lock,
   * whether it still waits or already holds the lock. Answers `absent` if nothing was released.
   * @returns whether the caller has released a lock that another client held
   */
  unlock(replica: Replica, name: LockName, attempt: Attempt, token: LockToken, outcome: Outcome): boolean {
    const lock = this.#find(replica, name)
    let isForced = false
    const isByToken = !isSameToken(token, NO_TOKEN)
    if (
      lock?.isHeld &&
      (!this.#checksToken || (isByToken ? lock.isHeldWithToken(token) : lock.isHeldBy(attempt)))
    ) {
      if (!this.#mayLog(replica))
        throw new CacheError('UNAVAILABLE', 'the partition is moving to another node: try again')
      isForced = !lock.isHeldBy(attempt)
      this.#release(lock)
    } else {
      const waiting = lock === undefined ? undefined : this.#update(lock, () => lock.leave(attempt))
      if (waiting !== undefined) askToRetry(waiting)
      outcome.status = Status.absent
      outcome.applied = false
    }
    outcome.waitSequence = replica.lastSequence
    this.#parts.outcomes.add(replica, outcome, 'quorum')
    return isForced
  }

  /** Restarts the time to live of the grant with this token. Answers `absent` if that grant has ended. */
  extend(replica: Replica, name: LockName, token: LockToken, outcome: Outcome): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const lock = this.#find(replica, name)
    if (lock?.isHeldWithToken(token) && nowMs < lock.endMs) {
      this.#renew(lock, outcome, nowMs)
      return
    }
    outcome.status = Status.absent
    outcome.markReadOnlyAt(replica.lastSequence)
    this.#parts.reads.admit(replica, outcome, 'lease')
  }

  /**
   * Writes a page of the held locks of a region in one partition, starting at index `from`. The page has the number of
   * its locks, the index of the next page (0 after the last page), the locks, and the names of their holders.
   */
  list(
    replica: Replica,
    regionId: number,
    from: number,
    w: ByteWriter,
    isVisible: (key: Uint8Array) => boolean,
  ): void {
    this.#restoreLocks()
    const nowMs = this.#parts.clock.monotonicMs()
    const heldLocks = [...(this.#locks.get(replica.partition)?.values() ?? [])].filter(
      ({ name, endMs, isHeld }) =>
        name.regionId === regionId && isHeld && endMs > nowMs && isVisible(name.key),
    )
    const encodedLocks = new ByteWriter(256)
    const names = new ByteWriter(256)
    let next = from
    while (next < heldLocks.length && encodedLocks.length + names.length < LIST_PAGE_BYTES) {
      const { name, token, holder, endMs, waiting } = heldLocks[next++] as LockQueue
      const leftMs = Math.ceil(endMs - nowMs)
      writeListedLock(encodedLocks, name.key, { token, holder: holder as Attempt, leftMs, waiting })
      writeClientName(names, this.#holderName(replica, name))
    }
    w.varint(Math.max(0, next - from))
    w.varint(next < heldLocks.length ? next : 0)
    w.raw(encodedLocks.bytes, 0, encodedLocks.length)
    w.raw(names.bytes, 0, names.length)
  }

  /** Schedules the restoration of the locks of a partition that this node has begun to serve as primary. */
  began(replica: Replica): void {
    replica.servesSinceMs = this.#parts.clock.monotonicMs()
    if (this.#replicasToRestore.size === 0) this.#parts.scheduler.endOfTurn(() => this.#restoreLocks())
    this.#replicasToRestore.set(replica.partition, replica)
  }

  /** Forgets the locks of a partition that this node no longer leads. Waiting clients are sent to the new primary. */
  left(partition: number): void {
    this.#replicasToRestore.delete(partition)
    for (const lock of [...(this.#locks.get(partition)?.values() ?? [])]) {
      const waiting = this.#update(lock, () => lock.close())
      for (const outcome of waiting)
        outcome.fail(
          new CacheError('NOT_PRIMARY', 'another node became primary: send the request to that node'),
        )
    }
  }

  /** Drops the waiting requests of a client whose stream has ended. */
  onClientDisconnected(client: object): void {
    const nowMs = this.#parts.clock.monotonicMs()
    for (const lock of this.#contendedLocks) lock.onClientDisconnected(client, nowMs)
  }

  /** Passes expired locks on, and answers requests that have timed out. Returns whether any client still waits. */
  expire(): boolean {
    const nowMs = this.#parts.clock.monotonicMs()
    for (const lock of this.#contendedLocks) {
      this.#grantNext(lock, nowMs)
      for (const outcome of this.#update(lock, () => lock.expire(nowMs))) askToRetry(outcome)
    }
    return this.#contendedLocks.size > 0
  }

  /** Tells all waiting clients to send their requests again. */
  endWaits(): void {
    for (const lock of this.#contendedLocks)
      for (const outcome of this.#update(lock, () => lock.expire(Number.POSITIVE_INFINITY)))
        askToRetry(outcome)
  }

  /** Removes expired locks for which no client waits. Call it every quarter of a second. */
  tick(): void {
    if (this.#lockCount === 0) return
    const nowMs = this.#parts.clock.monotonicMs()
    for (const locks of this.#locks.values()) {
      for (const lock of locks.values()) {
        if (lock.isHeld && lock.endMs <= nowMs && lock.waiting === 0 && this.#mayLog(lock.replica))
          this.#release(lock)
      }
    }
  }

  close(): void {
    this.#isClosed = true
    for (const partition of [...this.#locks.keys()]) this.left(partition)
  }

  #find({ partition }: Replica, name: LockName): LockQueue | undefined {
    this.#restoreLocks()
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
    return entry === NO_ENTRY ? NO_CLIENT_NAME : readStoredLock(engine, entry).clientName
  }

  /** Registers a lock that is not in `#locks` yet. */
  #add(lock: LockQueue): LockQueue {
    const { partition } = lock.replica
    const locks = this.#locks.get(partition)
    if (locks === undefined) this.#locks.set(partition, new Map([[idOf(lock.name), lock]]))
    else locks.set(idOf(lock.name), lock)
    this.#lockCount++
    return lock
  }

  /** Runs a change of the lock's holder or queue, updates the counts, and forgets the lock if it is now unused. */
  #update<T>(lock: LockQueue, change: () => T): T {
    const waitersBefore = lock.waiting
    const result = change()
    this.#waiterCount += lock.waiting - waitersBefore
    if (lock.waiting > 0) this.#contendedLocks.add(lock)
    else this.#contendedLocks.delete(lock)
    if (lock.waiting > 0 || lock.isHeld) return result
    const { partition } = lock.replica
    const locks = this.#locks.get(partition)
    if (locks?.delete(idOf(lock.name))) this.#lockCount--
    if (locks?.size === 0) this.#locks.delete(partition)
    return result
  }

  /** Grants a free or expired lock to the first waiting client, and returns whether it did. */
  #grantNext(lock: LockQueue, nowMs: number): boolean {
    if (lock.isHeld && nowMs < lock.endMs) return false
    const waiter = lock.first()
    if (waiter?.outcome === undefined || !this.#mayGrant(lock.replica, lock.name.regionId, nowMs))
      return false
    return this.#grant(lock, waiter, waiter.outcome, nowMs)
  }

  #grant(lock: LockQueue, waiter: Waiter, outcome: Outcome, nowMs: number): boolean {
    const { attempt, ttlMs, arrivedMs } = waiter
    const { replica, name } = lock
    const value = this.#entryValue
    value.clear()
    writeAttempt(value, attempt)
    value.varint(ttlMs)
    writeClientName(value, waiter.clientName)
    try {
      this.#store(replica, lockRegionOf(name.regionId), name.key, outcome)
    } catch (error) {
      this.#update(lock, () => lock.leave(attempt))
      outcome.fail(toCacheError(error))
      return false
    }
    const { partitionEpoch: epoch, lastSequence: sequence } = replica
    const token = this.#usesVersionAsToken
      ? this.#tokenOf(epoch, sequence)
      : { epoch: 1, sequence: ++this.#grantCount }
    this.#update(lock, () => {
      lock.leave(attempt)
      lock.hold(attempt, token, ttlMs, nowMs + ttlMs)
    })
    fillGrantResponse(outcome, token, nowMs - arrivedMs)
    // The deadline may be hours away to allow for the queue. The wait for the quorum needs a shorter bound.
    outcome.deadlineMs = Math.min(outcome.deadlineMs, nowMs + LOCK_TTL_MS_MAX)
    if (this.#answersAtQuorum) this.#parts.reads.admit(replica, outcome, 'lease')
    else outcome.complete()
    return true
  }

  /**
   * Builds a fencing token by adding the cluster's creation time in milliseconds to the epoch. Epochs rise by less than
   * one per millisecond, so the tokens of a recreated cluster are above all tokens of its predecessor.
   */
  #tokenOf(epoch: number, sequence: number): LockToken {
    return { epoch: foundedMsOf(this.#parts.topology.current?.clusterId ?? '') + epoch, sequence }
  }

  /** Grants the lock to the next waiting client, or else deletes its entry. */
  #release(lock: LockQueue): void {
    const { replica, name } = lock
    lock.endMs = Number.NEGATIVE_INFINITY
    // The entry of the next holder replaces the present entry, so no deletion has to be logged.
    if (this.#grantNext(lock, this.#parts.clock.monotonicMs())) return
    const { log, shipping } = this.#parts
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.deleted, undefined, NO_NUMBER)
    writeKey(w, lockRegionOf(name.regionId), name.key, 0, name.key.length)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
    this.#update(lock, () => lock.free())
  }

  /**
   * Restarts the lock's time to live. Since that is not logged, the answer needs proof that this node is primary (R87).
   */
  #renew(lock: LockQueue, outcome: Outcome, nowMs: number): void {
    const { replica, token } = lock
    lock.endMs = nowMs + lock.ttlMs
    fillGrantResponse(outcome, token, 0)
    outcome.waitSequence = token.sequence
    if (this.#extendsUnderLease) this.#parts.reads.admit(replica, outcome, 'lease')
    else outcome.complete()
  }

  /** Whether the node may write to the log of the partition now. */
  #mayLog(replica: Replica): boolean {
    const { selfFencing } = this.#parts
    selfFencing.refresh()
    return replica.role === 'primary' && !replica.frozen && !selfFencing.isIsolated
  }

  #mayGrant(replica: Replica, regionId: number, nowMs: number): boolean {
    const region = this.#parts.regions.get(regionId)
    const replicasNeeded = Math.max(region === undefined ? 1 : minInSyncOf(region, replica), replica.quorum)
    return (
      this.#mayLog(replica) &&
      this.#parts.shipping.availableReplicaCount(replica) >= replicasNeeded &&
      this.#isLossWaitOver(replica, nowMs)
    )
  }

  /**
   * Whether the partition may grant locks. After a data loss, the holders are unknown, so no lock is granted until all
   * earlier ones must have expired (R89). The end of the wait is logged, so that later primaries need not repeat it
   * (R92).
   */
  #isLossWaitOver(replica: Replica, nowMs: number): boolean {
    const { engine } = this.#parts
    const { partition } = replica
    const dataLossEpoch = this.#dataLossEpoch(partition)
    if (dataLossEpoch === 0 || !this.#waitsAfterLoss) return true
    if (engine.hasRegion(LOCK_MARKERS_REGION)) {
      const hash = engine.hashKey(LOCK_MARKERS_REGION, WAIT_OVER_KEY, 0, WAIT_OVER_KEY.length)
      const marker = engine.find(partition, LOCK_MARKERS_REGION, hash, WAIT_OVER_KEY, 0, WAIT_OVER_KEY.length)
      if (marker !== NO_ENTRY && engine.versionEpoch(marker) >= dataLossEpoch) return true
    }
    if (!this.#marksEndOfWait && dataLossEpoch < replica.termEpoch) return true
    if (nowMs < replica.servesSinceMs + LOCK_TTL_MS_MAX) return false
    this.#entryValue.clear()
    this.#store(replica, LOCK_MARKERS_REGION, WAIT_OVER_KEY, undefined)
    return true
  }

  /** The epoch in which the partition started over after losing its data, or 0 if that never happened. */
  #dataLossEpoch(partition: number): number {
    return this.#parts.topology.current?.partitions[partition]?.recoveredAt ?? 0
  }

  /** Logs an entry with the bytes of `#entryValue`. */
  #store(replica: Replica, regionId: number, key: Uint8Array, outcome: Outcome | undefined): void {
    const { log, shipping } = this.#parts
    const createdAtMs = log.timeMs(replica)
    const w = log.effect
    w.clear()
    writeSetStart(
      w,
      undefined,
      NO_NUMBER,
      regionId,
      key,
      0,
      key.length,
      { ...LOCK_ENTRY_FIELDS, createdAtMs },
      false,
    )
    w.varint(this.#entryValue.length)
    w.raw(this.#entryValue.bytes, 0, this.#entryValue.length)
    shipping.append(replica, outcome, createdAtMs, undefined)
  }

  /** Restores the locks of newly served partitions. Their times to live restart, as extensions are not logged (R88). */
  #restoreLocks(): void {
    if (this.#replicasToRestore.size === 0 || this.#isClosed) return
    const { engine } = this.#parts
    const newReplicas = [...this.#replicasToRestore.values()]
    this.#replicasToRestore.clear()
    for (const regionId of engine.regionIds().filter(isLockRegion)) {
      for (const [replica, entry] of newReplicas.flatMap((newReplica) =>
        Array.from(engine.pinnedEntries(newReplica.partition, regionId), (e) => [newReplica, e] as const),
      )) {
        const key = new ByteWriter(64)
        engine.copyKey(entry, key)
        const { attempt, ttlMs } = readStoredLock(engine, entry)
        const epoch = engine.versionEpoch(entry)
        const token = this.#tokenOf(epoch, engine.versionSequence(entry))
        const grantedMs = engine.createdAtMs(entry) - replica.clock.offsetMs
        const sinceMs = this.#renewsOnTakeover ? replica.servesSinceMs : grantedMs
        // A grant from before a data loss is void, because the lost records may have given the lock to another client.
        const isVoid = epoch < this.#dataLossEpoch(replica.partition)
        const lock = new LockQueue(replica, { regionId: userRegionOf(regionId), key: key.toBytes() })
        lock.hold(attempt, token, ttlMs, isVoid ? Number.NEGATIVE_INFINITY : sinceMs + ttlMs)
        this.#add(lock)
      }
    }
  }
}

const LOCK_ENTRY_FIELDS: SetFields = {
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
 * Puts a grant into the response.
 * @param waitedMs the time spent in the queue, which the client need not subtract from the lock's time to live
 */
function fillGrantResponse(outcome: Outcome, token: LockToken, waitedMs: number): void {
  outcome.partitionEpoch = token.epoch
  outcome.sequence = token.sequence
  outcome.number = Math.max(0, Math.floor(waitedMs))
}

function askToRetry(outcome: Outcome): void {
  outcome.applied = false
  outcome.status = Status.again
  outcome.complete()
}

function idOf({ regionId, key }: LockName): string {
  return `${regionId} ${Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1')}`
}
