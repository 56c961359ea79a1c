/**
 * The rate limits on one key: a state for each algorithm and window, because a state means nothing under another one. A block
 * holds for the whole key, and refusals are counted for each window.
 *
 *     one     := LIMIT_MARK:u32 algorithm:u8 …                        a LimitState; its window is not known
 *     several := LIMIT_MARK:u32 0xff (windowMs:varint one:blob)*      from feature level 7 on
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { LIMIT_MARK } from '../../wire/operations.ts'
import { type LimitedCall, LimitState, notLimit, type Verdict } from './rate-limit.ts'

const SEVERAL = 0xff
const MARK_BYTES = 4
const LIMITS_MAX = 16

interface Limit {
  readonly windowMs: number
  readonly state: LimitState
}

export class KeyLimits {
  /** The one that was decided last is the last. */
  #limits: Limit[] = []

  /**
   * @param windowMs for a state whose window is not known
   * @throws CacheError WRONG_TYPE if the bytes are no limits
   */
  static read(bytes: Uint8Array, windowMs: number): KeyLimits {
    const read = new KeyLimits()
    if (bytes[MARK_BYTES] !== SEVERAL) {
      read.#limits.push({ windowMs, state: LimitState.read(bytes) })
      return read
    }
    try {
      const r = new ByteReader(bytes)
      if (r.uint32() !== LIMIT_MARK) throw notLimit()
      r.uint8()
      while (r.remaining > 0 && read.#limits.length < LIMITS_MAX) {
        const ownMs = r.varint()
        const length = r.varint()
        const start = r.skip(length)
        read.#limits.push({ windowMs: ownMs, state: LimitState.read(bytes.subarray(start, start + length)) })
      }
      return read
    } catch {
      throw notLimit()
    }
  }

  /** @throws CacheError INVALID_ARGUMENT if the key has too many limits */
  decide(call: LimitedCall, nowMs: number): Verdict {
    const { algorithm, windowMs } = call
    const own = this.#limits.find((one) => one.windowMs === windowMs && one.state.algorithm === algorithm)
    const others = this.#limits.filter((one) => one !== own && endOf(one) > nowMs)
    if (others.length >= LIMITS_MAX)
      throw invalidArgument(
        `the key has ${LIMITS_MAX} rate limits with other windows or algorithms: give each limit a key of its own`,
      )
    const limit = own ?? { windowMs, state: new LimitState() }
    for (const other of others)
      limit.state.blockedUntilMs = Math.max(limit.state.blockedUntilMs, other.state.blockedUntilMs)
    const last = this.#limits.findLast((one) => one.windowMs === windowMs)?.state ?? limit.state
    limit.state.refused = last.refused
    limit.state.refusedSinceMs = last.refusedSinceMs
    this.#limits = [...others, limit]
    return limit.state.decide(call, nowMs)
  }

  /** From when on they say no more than none. */
  get endMs(): number {
    return Math.max(...this.#limits.map(endOf))
  }

  /** @param hasSeveral whether all nodes know that form. Otherwise only the last limit is kept */
  write(w: ByteWriter, hasSeveral: boolean): void {
    if (!hasSeveral) {
      this.#limits.at(-1)?.state.write(w)
      return
    }
    w.uint32(LIMIT_MARK)
    w.uint8(SEVERAL)
    const one = new ByteWriter(64)
    for (const { windowMs, state } of this.#limits) {
      one.clear()
      state.write(one)
      w.varint(windowMs)
      w.blob(one.bytes.subarray(0, one.length))
    }
  }
}

function endOf({ windowMs, state }: Limit): number {
  return state.endMs({ algorithm: state.algorithm, windowMs })
}
