/**
 * When several clients miss the same key, one client gets a *fill lease* and loads the value, while the others wait. If
 * the key is invalidated during the load, the primary must not store the value. This class lets the primary still pass
 * that value to the waiting clients for which it is new enough (R159).
 *
 * Only the holder of a key's fill lease loads it. Another caller waits and gets a *ticket*: the token of that lease. A
 * lease with a higher token was granted after the call began, so its result is new enough for that caller, even if the
 * key has been invalidated since. Without this, each load of a key that is invalidated often would serve only the
 * process that made it.
 *
 * A waiting caller repeats its FETCH request whenever a lease on the key ends. That request may reach the primary just
 * after the loaded value, so the primary keeps the value for a moment. The value is not kept if all callers began to
 * wait during the lease under which the value was loaded, because the value may then be too old for all of them.
 *
 * Bounds: `KEYS_MAX` keys, `BYTES_MAX` bytes of values or an eighth of the node's memory, and `MEDIUM_VALUE_BYTES_MAX`
 * per value. Beyond them, the callers load the key one after another.
 */

import type { LargeValue } from '../../engine/engine.ts'
import type { RoleTags } from '../../kernel/role-tags.ts'
import { withoutAbsenceMark } from '../../wire/absences.ts'
import { MEDIUM_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { type Operation, tagViews } from '../../wire/operations.ts'

/** A token is `epoch * TOKENS_PER_EPOCH + counter`, so no two primaries of a partition issue the same token. */
export const TOKENS_PER_EPOCH: number = 2 ** 28

/** A caller asks again within this time after its wait has ended. */
const ASK_AGAIN_WITHIN_MS = 1000
const KEYS_MAX = 65_536
const BYTES_MAX = 16 * 1024 * 1024
const HASH_SPACE_SIZE = 2 ** 32

export interface SharedLoadResult {
  readonly token: number
  readonly regionId: number
  readonly key: Buffer
  /** The roles for which the value is reserved. Empty if every caller may read it. */
  readonly roles: readonly Buffer[]
  readonly codec: number
  readonly value: Uint8Array | LargeValue
  readonly bytes: number
}

/** A key for which callers wait. */
interface AwaitedKey {
  /** The lowest ticket of the waiting callers. */
  ticket: number
  untilMs: number
  /** The token of the newest load that has failed, or 0. */
  failedToken: number
  loadResult: SharedLoadResult | undefined
}

/**
 * Whether the lease with the token was granted after the ticket was issued. It is false across epochs, whose tokens
 * cannot be compared.
 */
export function isGrantedAfter(token: number, ticket: number): boolean {
  const isSameEpoch = Math.floor(token / TOKENS_PER_EPOCH) === Math.floor(ticket / TOKENS_PER_EPOCH)
  // The counter wraps around, so a token that seems far ahead is really behind.
  return isSameEpoch && ticket > 0 && token > ticket && token - ticket < TOKENS_PER_EPOCH / 2
}

export class PassedValues {
  readonly #keys = new Map<number, AwaitedKey>()
  readonly #bytesMax: number
  #bytes = 0

  constructor(memoryLimitBytes: number) {
    this.#bytesMax = Math.min(BYTES_MAX, memoryLimitBytes / 8)
  }

  get isEmpty(): boolean {
    return this.#keys.size === 0 && this.#bytes === 0
  }

  /** Records that a caller with this ticket waits for the key, at most until the monotonic time `deadlineMs`. */
  addWaiter(partition: number, hash: number, ticket: number, deadlineMs: number): void {
    const awaitedKey = this.#keys.get(idOf(partition, hash))
    const untilMs = deadlineMs + ASK_AGAIN_WITHIN_MS
    if (awaitedKey !== undefined) {
      if (!isGrantedAfter(ticket, awaitedKey.ticket)) awaitedKey.ticket = ticket
      awaitedKey.untilMs = Math.max(awaitedKey.untilMs, untilMs)
    } else if (this.#keys.size < KEYS_MAX) {
      this.#keys.set(idOf(partition, hash), { ticket, untilMs, failedToken: 0, loadResult: undefined })
    }
  }

  /**
   * Keeps the value of a FILL if it is new enough for a caller that waits.
   * @param large the value, if it is not in `body`
   * @returns whether it was kept
   */
  offer(partition: number, hash: number, op: Operation, body: Uint8Array, large?: LargeValue): boolean {
    const awaitedKey = this.#keys.get(idOf(partition, hash))
    if (awaitedKey === undefined || !isGrantedAfter(op.token, awaitedKey.ticket)) return false
    if (awaitedKey.loadResult !== undefined && isGrantedAfter(awaitedKey.loadResult.token, op.token))
      return false
    const bytes = large?.totalBytes ?? op.valueEnd - op.valueStart
    this.#release(awaitedKey)
    if (bytes > MEDIUM_VALUE_BYTES_MAX || this.#bytes + bytes > this.#bytesMax) return false
    this.#bytes += bytes
    awaitedKey.loadResult = {
      token: op.token,
      regionId: op.regionId,
      key: Buffer.from(body.subarray(op.keyStart, op.keyEnd)),
      roles: tagViews(op, body)
        .slice(0, op.roleCount)
        .map((role) => Buffer.from(role)),
      codec: withoutAbsenceMark(op.codec),
      value: large?.retain() ?? new Uint8Array(body.subarray(op.valueStart, op.valueEnd)),
      bytes,
    }
    return true
  }

  /** Finds a value that is new enough for the ticket of a FETCH operation, and that the caller's roles may read. */
  find(partition: number, hash: number, op: Operation, body: Uint8Array): SharedLoadResult | undefined {
    const loadResult = op.ticket === 0 ? undefined : this.#keys.get(idOf(partition, hash))?.loadResult
    if (loadResult === undefined || !isGrantedAfter(loadResult.token, op.ticket)) return undefined
    const isSameKey =
      loadResult.regionId === op.regionId && loadResult.key.equals(body.subarray(op.keyStart, op.keyEnd))
    return isSameKey && isReadableBy(loadResult, op.roles) ? loadResult : undefined
  }

  recordFailure(partition: number, hash: number, token: number): void {
    const awaitedKey = this.#keys.get(idOf(partition, hash))
    if (awaitedKey !== undefined && !isGrantedAfter(awaitedKey.failedToken, token))
      awaitedKey.failedToken = token
  }

  /** Whether a load has failed that began after the one for which this ticket was issued. */
  hasFailedSince(partition: number, hash: number, ticket: number): boolean {
    return isGrantedAfter(this.#keys.get(idOf(partition, hash))?.failedToken ?? 0, ticket)
  }

  /** Forgets the keys for which nobody waits any more. @returns whether any is left */
  expire(nowMs: number): boolean {
    for (const [id, awaitedKey] of this.#keys) {
      if (awaitedKey.untilMs > nowMs) continue
      this.#release(awaitedKey)
      this.#keys.delete(id)
    }
    return this.#keys.size > 0
  }

  #release(awaitedKey: AwaitedKey): void {
    const { loadResult } = awaitedKey
    if (loadResult === undefined) return
    awaitedKey.loadResult = undefined
    this.#bytes -= loadResult.bytes
    if (!(loadResult.value instanceof Uint8Array)) loadResult.value.release()
  }
}

/** Identifies a key. The region is not needed, because it is an input of the hash. */
function idOf(partition: number, hash: number): number {
  return partition * HASH_SPACE_SIZE + (hash >>> 0)
}

function isReadableBy({ roles }: SharedLoadResult, callerRoles: RoleTags): boolean {
  if (roles.length === 0 || callerRoles === undefined) return true
  return roles.some((role) => callerRoles.some((callerRole) => role.equals(callerRole)))
}
