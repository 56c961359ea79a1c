/**
 * The rate limits on one key. Each pair of algorithm and window length has its own state, because their counts are not
 * comparable. A block (a period in which all calls are refused) applies to the whole key. Refusals are counted per
 * window length. The value of the key has one of two formats:
 *
 *     one     := RATE_LIMIT_MAGIC:u32 algorithm:u8 …                        a LimitState; its window is not known
 *     several := RATE_LIMIT_MAGIC:u32 0xff (windowMs:varint one:blob)*
 *
 * Only `several` is written. A value of the format `one` comes from stored data below feature level 7.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { RATE_LIMIT_MAGIC } from '../../wire/operations.ts'
import { type LimitedCall, LimitState, notRateLimitError, type Verdict } from './rate-limit.ts'

const SEVERAL_LIMITS_FORMAT = 0xff
const FORMAT_BYTE_OFFSET = 4
const LIMITS_MAX = 16

interface Limit {
  readonly windowMs: number
  readonly state: LimitState
}

export class KeyLimits {
  /** The limits in the order of their last use, with the most recent at the end. */
  #limits: Limit[] = []

  /**
   * @param windowMs the window to assume for the format with a single limit, which does not store it
   * @throws CacheError WRONG_TYPE if the bytes do not encode rate limits
   */
  static read(bytes: Uint8Array, windowMs: number): KeyLimits {
    const keyLimits = new KeyLimits()
    if (bytes[FORMAT_BYTE_OFFSET] !== SEVERAL_LIMITS_FORMAT) {
      keyLimits.#limits.push({ windowMs, state: LimitState.read(bytes) })
      return keyLimits
    }
    try {
      const r = new ByteReader(bytes)
      if (r.uint32() !== RATE_LIMIT_MAGIC) throw notRateLimitError()
      r.uint8()
      while (r.remaining > 0 && keyLimits.#limits.length < LIMITS_MAX) {
        const storedWindowMs = r.varint()
        const length = r.varint()
        const start = r.skip(length)
        keyLimits.#limits.push({
          windowMs: storedWindowMs,
          state: LimitState.read(bytes.subarray(start, start + length)),
        })
      }
      return keyLimits
    } catch {
      throw notRateLimitError()
    }
  }

  /** @throws CacheError INVALID_ARGUMENT if the key has too many limits */
  decide(call: LimitedCall, nowMs: number): Verdict {
    const { algorithm, windowMs } = call
    const matchingLimit = this.#limits.find(
      (stored) => stored.windowMs === windowMs && stored.state.algorithm === algorithm,
    )
    const others = this.#limits.filter((stored) => stored !== matchingLimit && expiryOf(stored) > nowMs)
    if (others.length >= LIMITS_MAX)
      throw invalidArgument(
        `the key has ${LIMITS_MAX} rate limits with other windows or algorithms: give each limit a key of its own`,
      )
    const limit = matchingLimit ?? { windowMs, state: new LimitState() }
    for (const other of others)
      limit.state.blockedUntilMs = Math.max(limit.state.blockedUntilMs, other.state.blockedUntilMs)
    const latestStateOfWindow =
      this.#limits.findLast((stored) => stored.windowMs === windowMs)?.state ?? limit.state
    limit.state.refused = latestStateOfWindow.refused
    limit.state.refusedSinceMs = latestStateOfWindow.refusedSinceMs
    this.#limits = [...others, limit]
    return limit.state.decide(call, nowMs)
  }

  /** The time after which none of the limits affects a call, so that the entry can expire. */
  get endMs(): number {
    return Math.max(...this.#limits.map(expiryOf))
  }

  write(w: ByteWriter): void {
    w.uint32(RATE_LIMIT_MAGIC)
    w.uint8(SEVERAL_LIMITS_FORMAT)
    const stateBytes = new ByteWriter(64)
    for (const { windowMs, state } of this.#limits) {
      stateBytes.clear()
      state.write(stateBytes)
      w.varint(windowMs)
      w.blob(stateBytes.bytes.subarray(0, stateBytes.length))
    }
  }
}

function expiryOf({ windowMs, state }: Limit): number {
  return state.endMs({ algorithm: state.algorithm, windowMs })
}
