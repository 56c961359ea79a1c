/**
 * Stores the outcome of each write under its operation id, which consists of a client's session id and a counter. A
 * retried write then gets the outcome of its first attempt, and is not executed again (RIFL: Lee et al., "Implementing
 * Linearizability at Large Scale and Low Latency", SOSP 2015).
 *
 * Each session has a ring of outcomes, indexed by counter, from its watermark (the smallest counter that the client has
 * not finished) upwards. If the oldest outcome lies above the watermark, the ring begins there. So a session that was
 * dropped while idle needs no more memory than a new one when it continues with high counters.
 *
 * Invariants:
 * - An outcome at or above the watermark is dropped only with its whole session, `idleMs` after the session's last
 *   write. That is longer than any client retries (R15).
 * - A counter below the watermark is refused as stale.
 * - A write is refused (OVERLOADED) before it is executed if the ring would span more than `windowMax` counters or the
 *   table would exceed `bytesMax`. So that one client cannot take everything, some bytes and sessions are reserved
 *   for client addresses that use little (kernel/memory/shares.ts).
 *
 * The limits apply where a primary admits a write. Followers store all that primaries logged, since a refusal would
 * contradict them. So a node stores at most what all primaries together admit.
 *
 * An outcome takes 40 bytes, and a session with few of them about 700. Finding and storing one is O(1), and so is
 * forgetting a partition.
 */

import { CacheError } from '../../../kernel/errors.ts'
import { Shares } from '../../../kernel/memory/shares.ts'

export interface OperationTableOptions {
  /** The most counters between a session's watermark and its newest write. Default 131,072. */
  readonly windowMax?: number
  /** Sessions kept at one time. Default 10,000. */
  readonly sessionsMax?: number
  /** A session without a write for this long is dropped, in milliseconds. Default 60,000: twice the longest timeout. */
  readonly idleMs?: number
  /** Bytes of all sessions together. Default 128 MiB. */
  readonly bytesMax?: number
  /** Only this many of a session's newest outcomes are found. It is set only by tests that break a safety rule. */
  readonly foundMax?: number
}

/** Limits and memory that all sessions of a table share. */
interface SharedLimits {
  readonly windowMax: number
  readonly foundMax: number
  /** The memory in use, accounted to the address that opened each session. */
  readonly bytes: Shares
  /** Above this memory use, the answers of operations that changed nothing are no longer recorded. */
  readonly answerBytesMax: number
  /** How often `forget` was called for each partition. Outcomes that were stored under a lower count are ignored. */
  readonly forgetCounts: number[]
}

/** The outcome of one write. */
export interface StoredOutcome {
  readonly counter: number
  readonly epoch: number
  readonly sequence: number
  /** The numeric result of the write, or NaN if it has none. */
  readonly number: number
  readonly payload: Uint8Array | undefined
}

/** Twice the time for which a client may retry a write. Clients do not know if a node has a shorter `timeoutMax`. */
export const SESSION_IDLE_MS = 60_000
/**
 * Followers keep the results of a client session this much longer than the primary. Otherwise they could receive
 * further operations of a session after forgetting its watermark, which says which results are no longer needed.
 */
const SESSION_GRACE_MS = 30_000
const INITIAL_SLOTS = 4
/** A ring of at most this size is not worth shrinking. */
const SMALL_SLOTS = 64
/** The offsets of the fields in a slot of the ring. The counter of an empty slot is −1. */
const COUNTER = 0
const LOG_ID = 1
const EPOCH = 2
const SEQUENCE = 3
const NUMBER = 4
const FIELDS_PER_SLOT = 5
export const SLOT_BYTES: number = FIELDS_PER_SLOT * Float64Array.BYTES_PER_ELEMENT
/** An upper bound of partition numbers, with which `logIdOf` packs two values into one number. */
const PARTITIONS_MAX = 2 ** 24

/**
 * The limit of sessions for a node with this memory. A client has one session for each node, the replicas store them
 * all, and sessions outlast their client. So there are many times more sessions than streams.
 */
export function sessionLimitFor(memoryLimitBytes: number): number {
  return Math.min(2 ** 18, Math.max(10_000, Math.floor(memoryLimitBytes / 8192)))
}

/** The outcomes of one session. To avoid an allocation, `find` puts its result into the `found…` fields. */
export class SessionOutcomes {
  /** Whether the table has dropped this session. */
  isReleased = false
  /** The two 32-bit halves of the session id. */
  readonly low: number
  readonly high: number
  watermark = 0
  lastWriteMs: number = Number.NEGATIVE_INFINITY
  /** Whether this node keeps the session as a follower, for SESSION_GRACE_MS longer. */
  hasGrace = false
  /** The address that opened the session (kernel/memory/shares.ts). Empty if the session is known from a peer's log. */
  readonly host: string
  readonly #limits: SharedLimits
  #heldBytes = 0
  #mask = INITIAL_SLOTS - 1
  #oldestCounter = Number.POSITIVE_INFINITY
  #newestCounter = 0
  #ring: Float64Array = new Float64Array(INITIAL_SLOTS * FIELDS_PER_SLOT).fill(-1)
  /** The encoded results that do not fit into a slot, such as those of batches, by counter. */
  #payloads: Map<number, Uint8Array> | undefined

  foundPartition = 0
  foundEpoch = 0
  foundSequence = 0
  foundNumber: number = Number.NaN
  foundPayload: Uint8Array | undefined

  constructor(low: number, high: number, limits: SharedLimits, host: string) {
    this.low = low
    this.high = high
    this.host = host
    this.#limits = limits
    this.#accountBytes(INITIAL_SLOTS * SLOT_BYTES)
  }

  /** Whether this counter has an outcome. If so, it is in the `found` fields. */
  find(counter: number): boolean {
    const ring = this.#ring
    const at = (counter & this.#mask) * FIELDS_PER_SLOT
    if (ring[at + COUNTER] !== counter || counter < this.watermark) return false
    if (this.#newestCounter - counter >= this.#limits.foundMax) return false
    const logId = ring[at + LOG_ID] as number
    const partition = logId % PARTITIONS_MAX
    if (logId !== logIdOf(this.#limits, partition)) return false
    this.foundPartition = partition
    this.foundEpoch = ring[at + EPOCH] as number
    this.foundSequence = ring[at + SEQUENCE] as number
    this.foundNumber = ring[at + NUMBER] as number
    this.foundPayload = this.#payloads?.get(counter)
    return true
  }

  /**
   * The watermark to assume if none is known. It puts the counter into the middle of the window, because the session's
   * other unfinished writes may lie on either side. If it is too high, a write is refused as stale, but never repeated.
   * @returns 0 if the counter fits the window without a watermark
   */
  watermarkAround(counter: number): number {
    const { windowMax } = this.#limits
    return counter < windowMax ? 0 : counter - Math.floor(windowMax / 2)
  }

  /**
   * Checks that an outcome of this counter can be stored, and grows the ring if necessary.
   * @throws CacheError STALE_OPERATION, or OVERLOADED.
   */
  admit(counter: number): void {
    if (counter < this.watermark) {
      throw new CacheError(
        'STALE_OPERATION',
        `operation ${counter} lies below its session's watermark ${this.watermark}: the client had finished it before`,
      )
    }
    const span = counter - this.watermark + 1
    const { windowMax, bytes } = this.#limits
    if (span > windowMax) {
      throw new CacheError(
        'OVERLOADED',
        `the session has ${span} writes between its oldest unfinished one and this: wait for some to finish`,
      )
    }
    const slots = this.#mask + 1
    const neededSlots = this.#slotsWith(counter)
    const extraBytes = neededSlots <= slots ? 0 : (powerOfTwo(neededSlots) - slots) * SLOT_BYTES
    if (!bytes.allows(this.host, extraBytes)) {
      throw new CacheError(
        'OVERLOADED',
        `outcomes of unfinished writes take ${bytes.used} bytes, as many as are allowed: wait for some to finish`,
      )
    }
    if (neededSlots > slots) this.#resize(neededSlots)
  }

  /**
   * Tries to make room for the answer of an operation that changed nothing. Recording it is optional, so it is refused
   * once half of the table is used, which leaves the rest to writes.
   * @returns whether there is room
   */
  admitAnswer(counter: number): boolean {
    if (this.#limits.bytes.used > this.#limits.answerBytesMax) return false
    try {
      this.admit(counter)
      return true
    } catch {
      return false
    }
  }

  /** Makes room for an outcome that a primary logged. @throws CacheError PROTOCOL_ERROR if no primary would admit it */
  reserve(counter: number): void {
    if (counter < this.watermark) return
    const { windowMax } = this.#limits
    // In a takeover, records arrive without watermarks. The primary that admitted the counter knew one within its window.
    if (this.watermark > 0 && counter - this.watermark >= 2 * windowMax) this.advance(counter - windowMax + 1)
    const neededSlots = this.#slotsWith(counter)
    // No watermark is known if the record waited in its primary's backlog until all nodes had dropped the session.
    const span = this.watermark === 0 ? neededSlots : Math.max(neededSlots, counter - this.watermark + 1)
    if (span > 2 * windowMax) {
      throw new CacheError(
        'PROTOCOL_ERROR',
        `operation ${counter} of a session that stands at ${this.watermark}`,
      )
    }
    if (neededSlots > this.#mask + 1) this.#resize(neededSlots)
  }

  /** Stores the outcome of a counter for which `admit` or `reserve` made room in the same event-loop turn. */
  record(
    counter: number,
    partition: number,
    epoch: number,
    sequence: number,
    number: number,
    payload: Uint8Array | undefined,
  ): void {
    if (counter < this.watermark) return
    if (counter < this.#oldestCounter) this.#oldestCounter = counter
    if (counter > this.#newestCounter) this.#newestCounter = counter
    const ring = this.#ring
    const at = (counter & this.#mask) * FIELDS_PER_SLOT
    const oldPayload = ring[at + COUNTER] === counter ? this.#payloads?.get(counter) : undefined
    ring[at + COUNTER] = counter
    ring[at + LOG_ID] = logIdOf(this.#limits, partition)
    ring[at + EPOCH] = epoch
    ring[at + SEQUENCE] = sequence
    ring[at + NUMBER] = number
    if (oldPayload !== undefined) {
      this.#payloads?.delete(counter)
      this.#accountBytes(-oldPayload.length)
    }
    if (payload === undefined) return
    this.#accountBytes(payload.length)
    this.#payloads ??= new Map()
    this.#payloads.set(counter, payload)
  }

  advance(watermark: number): void {
    if (watermark <= this.watermark) return
    // Older outcomes need no clearing: a slot counts only if its counter matches, and smaller counters are refused.
    this.watermark = watermark
    if (this.#payloads === undefined || this.#payloads.size === 0) return
    for (const [counter, payload] of this.#payloads) {
      if (counter >= watermark) continue
      this.#payloads.delete(counter)
      this.#accountBytes(-payload.length)
    }
  }

  /** Outcomes at or above the watermark that belong to the partition. */
  outcomesOf(partition: number): StoredOutcome[] {
    const outcomes: StoredOutcome[] = []
    const ring = this.#ring
    const logId = logIdOf(this.#limits, partition)
    for (let counter = this.#firstCounter(); counter <= this.#newestCounter; counter++) {
      const at = (counter & this.#mask) * FIELDS_PER_SLOT
      if (ring[at + COUNTER] !== counter || ring[at + LOG_ID] !== logId) continue
      outcomes.push({
        counter,
        epoch: ring[at + EPOCH] as number,
        sequence: ring[at + SEQUENCE] as number,
        number: ring[at + NUMBER] as number,
        payload: this.#payloads?.get(counter),
      })
    }
    return outcomes
  }

  /** Shrinks the ring after a burst of writes has finished. */
  shrink(): void {
    const span = Math.max(SMALL_SLOTS, this.#newestCounter - this.#firstCounter() + 1)
    if (this.#mask + 1 >= 4 * span) this.#resize(span)
  }

  /** Releases the memory of a dropped session. */
  release(): void {
    this.isReleased = true
    this.#accountBytes(-this.#heldBytes)
  }

  /** Bytes of the results and recorded answers, for tests. */
  get payloadBytes(): number {
    return [...(this.#payloads?.values() ?? [])].reduce((sum, payload) => sum + payload.length, 0)
  }

  get slots(): number {
    return this.#mask + 1
  }

  /** The counter at which the ring begins, or Infinity before the first outcome. */
  #firstCounter(): number {
    return Math.max(this.watermark, this.#oldestCounter)
  }

  /** How many slots the stored outcomes and that of this counter need. */
  #slotsWith(counter: number): number {
    return Math.max(counter, this.#newestCounter) - Math.min(counter, this.#firstCounter()) + 1
  }

  #accountBytes(bytes: number): void {
    this.#heldBytes += bytes
    this.#limits.bytes.add(this.host, bytes)
  }

  #resize(span: number): void {
    const slots = powerOfTwo(span)
    this.#accountBytes((slots - this.slots) * SLOT_BYTES)
    const old = this.#ring
    const ring = new Float64Array(slots * FIELDS_PER_SLOT).fill(-1)
    const mask = slots - 1
    for (let counter = this.#firstCounter(); counter <= this.#newestCounter; counter++) {
      const from = (counter & this.#mask) * FIELDS_PER_SLOT
      if (old[from + COUNTER] !== counter) continue
      const to = (counter & mask) * FIELDS_PER_SLOT
      for (let field = 0; field < FIELDS_PER_SLOT; field++) ring[to + field] = old[from + field] as number
    }
    this.#ring = ring
    this.#mask = mask
  }
}

export class OperationTable {
  readonly #limits: SharedLimits
  readonly #sessionShares: Shares
  readonly #idleMs: number
  /** The sessions, listed by the low half of their id. The key is signed, so that V8 stores it as a small integer. */
  readonly #sessions = new Map<number, SessionOutcomes[]>()
  #lastUsedSession: SessionOutcomes | undefined

  constructor(options: OperationTableOptions = {}) {
    const { bytesMax = 128 * 1024 * 1024 } = options
    this.#limits = {
      windowMax: options.windowMax ?? 131_072,
      foundMax: options.foundMax ?? Number.POSITIVE_INFINITY,
      forgetCounts: [],
      bytes: new Shares(bytesMax),
      answerBytesMax: bytesMax / 2,
    }
    this.#sessionShares = new Shares(options.sessionsMax ?? 10_000)
    this.#idleMs = options.idleMs ?? SESSION_IDLE_MS
  }

  get sessionCount(): number {
    return this.#sessionShares.used
  }

  /** Bytes that all sessions hold. */
  get heldBytes(): number {
    return this.#limits.bytes.used
  }

  /**
   * The outcomes of a client's session, which is created if necessary.
   * @param host address of the client
   * @throws CacheError OVERLOADED if there are too many sessions.
   */
  admit(low: number, high: number, host = ''): SessionOutcomes {
    const session = this.open(low, high, host)
    if (session === undefined) {
      throw new CacheError(
        'OVERLOADED',
        `${this.#sessionShares.used} client sessions are open: close some clients`,
      )
    }
    return session
  }

  /** Finds or creates a client's session. Returns undefined if a new session would exceed the limit. */
  open(low: number, high: number, host = ''): SessionOutcomes | undefined {
    if (this.#sessionShares.allows(host)) return this.session(low, high, host)
    return this.#sessions.get(low | 0)?.find((session) => session.high === high)
  }

  /** The outcomes of a session, which is created if necessary, without a limit. */
  session(low: number, high: number, host = ''): SessionOutcomes {
    const last = this.#lastUsedSession
    if (last !== undefined && last.low === low && last.high === high) return last
    const list = this.#sessions.get(low | 0)
    let found = list?.find((session) => session.high === high)
    if (found === undefined) {
      found = new SessionOutcomes(low, high, this.#limits, host)
      this.#sessions.set(low | 0, list === undefined ? [found] : [...list, found])
      this.#sessionShares.add(host, 1)
    }
    this.#lastUsedSession = found
    return found
  }

  /** Drops sessions without a write for `idleMs`, and shrinks the rings of the others. */
  sweep(nowMs: number): void {
    const isActive = (session: SessionOutcomes): boolean =>
      nowMs - session.lastWriteMs < this.#idleMs + (session.hasGrace ? SESSION_GRACE_MS : 0)
    for (const [low, list] of this.#sessions) {
      for (const session of list) session.shrink()
      if (list.every(isActive)) continue
      const activeSessions = list.filter(isActive)
      for (const session of list) if (!activeSessions.includes(session)) this.#drop(session)
      if (activeSessions.length === 0) this.#sessions.delete(low)
      else this.#sessions.set(low, activeSessions)
      this.#lastUsedSession = undefined
    }
  }

  *all(): Generator<SessionOutcomes> {
    for (const list of this.#sessions.values()) yield* list
  }

  /** Drops the outcomes of one partition, whose log is copied again. Their memory is freed as watermarks pass them. */
  forget(partition: number): void {
    const { forgetCounts } = this.#limits
    forgetCounts[partition] = (forgetCounts[partition] ?? 0) + 1
  }

  /** Drops everything. */
  close(): void {
    for (const session of this.all()) this.#drop(session)
    this.#sessions.clear()
    this.#lastUsedSession = undefined
  }

  #drop(session: SessionOutcomes): void {
    session.release()
    this.#sessionShares.add(session.host, -1)
  }
}

/** A number that identifies the partition's present log. `forget` changes it, which hides all earlier outcomes. */
function logIdOf({ forgetCounts }: SharedLimits, partition: number): number {
  return (forgetCounts[partition] ?? 0) * PARTITIONS_MAX + partition
}

/** The smallest power of two that is at least `n` and INITIAL_SLOTS. */
function powerOfTwo(n: number): number {
  let power = INITIAL_SLOTS
  while (power < n) power *= 2
  return power
}
