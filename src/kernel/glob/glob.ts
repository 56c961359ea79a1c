/**
 * Matches glob patterns against UTF-8 keys. The rules are those of Redis, but apply to characters (code points) instead
 * of bytes:
 *
 * - `*` matches any text, and `?` matches one character. `\` escapes the next character, also inside sets.
 * - `[abc]` and `[a-z]` match one character in the set, and `[^a]` matches one character outside it. The bounds of a
 *   range may be in either order. An escaped character does not begin a range. A set without `]` extends to the end of
 *   the pattern.
 * - Unlike in Redis, a `-` before the closing `]` is literal: `[a-]` matches `a` and `-`.
 *
 * Matching backtracks to the last `*`, which takes few steps for almost every pattern and key. If a match takes more
 * than STEPS_PER_BYTE steps per byte of pattern and key, an automaton takes over (glob-automaton.ts), so a crafted
 * pattern cannot stall a node. Each byte that is not valid UTF-8 counts as one character.
 */

import { ANY_TEXT, type Element, GlobAutomaton } from './glob-automaton.ts'

const STAR = 0x2a
const QUESTION = 0x3f
const OPEN = 0x5b
const CLOSE = 0x5d
const CARET = 0x5e
const DASH = 0x2d
const BACKSLASH = 0x5c

/** The offset that maps an invalid UTF-8 byte to a value beyond all Unicode code points. */
const NO_CHARACTER = 0x11_0000

/** Backtracking may take `STEPS_MIN` steps, plus `STEPS_PER_BYTE` steps for each byte of key and pattern. */
const STEPS_PER_BYTE = 4
const STEPS_MIN = 64

/**
 * A glob pattern that can be matched against many keys. Its bytes must not change. An empty pattern matches everything.
 */
export class Glob {
  readonly #pattern: Uint8Array
  readonly #from: number
  readonly #to: number
  #automaton: GlobAutomaton | undefined
  /** The backtracking steps that remain in the current match before the automaton takes over. */
  #left = 0
  #steps = 0

  constructor(pattern: Uint8Array, from = 0, to: number = pattern.length) {
    this.#pattern = pattern
    this.#from = from
    this.#to = to
  }

  /** The total work of all matches so far: the pattern bytes examined by backtracking, plus the automaton's steps. */
  get steps(): number {
    return this.#steps + (this.#automaton?.steps ?? 0)
  }

  /** Whether `key[start..end)` matches. */
  matches(key: Uint8Array, start: number, end: number): boolean {
    const length = this.#to - this.#from
    if (length === 0) return true
    const allowed = STEPS_MIN + STEPS_PER_BYTE * (length + end - start)
    this.#left = allowed
    const isMatch = this.#backtrack(key, start, end)
    this.#steps += allowed - this.#left
    if (isMatch !== undefined) return isMatch
    this.#automaton ??= new GlobAutomaton(elementsOf(this.#pattern, this.#from, this.#to))
    return this.#automaton.matches(charactersOf(key, start, end))
  }

  /** Matches the key by backtracking. Returns undefined if the budget of steps runs out. */
  #backtrack(key: Uint8Array, start: number, end: number): boolean | undefined {
    const pattern = this.#pattern
    const to = this.#to
    let p = this.#from
    let k = start
    let starPattern = -1
    let starKey = 0
    /** The literal byte that must follow the last `*`, or −1 if any byte may follow. */
    let follower = -1
    while (k < end) {
      if (--this.#left < 0) return undefined
      if (p < to && pattern[p] === STAR) {
        starPattern = ++p
        if (p === to) return true
        starKey = k
        follower = isSpecial(pattern[p] as number) ? -1 : (pattern[p] as number)
        continue
      }
      const next = p < to ? this.#step(p, key, k, end) : 0
      if (next !== 0) {
        p += next >>> 3
        k += next & 7
        continue
      }
      if (starPattern < 0) return false
      p = starPattern
      // Advance by whole characters, so that a character set is never matched against the middle of a UTF-8 sequence.
      do starKey += (key[starKey] as number) < 0x80 ? 1 : characterBytes(key, starKey, end)
      while (follower >= 0 && starKey < end && key[starKey] !== follower)
      k = starKey
    }
    while (p < to && pattern[p] === STAR) p++
    return p === to
  }

  /**
   * Matches the pattern element at `p` against the key at `k`. Returns 0 on a mismatch. Otherwise returns the consumed
   * lengths in one number: `8 * patternBytes + keyBytes`.
   */
  #step(p: number, key: Uint8Array, k: number, end: number): number {
    const pattern = this.#pattern
    const byte = pattern[p] as number
    if (byte === QUESTION) return 8 | characterBytes(key, k, end)
    if (byte === OPEN) return this.#stepSet(p, key, k, end)
    // Other characters are compared byte by byte.
    if (byte === BACKSLASH && p + 1 < this.#to) return pattern[p + 1] === key[k] ? 17 : 0
    return byte === key[k] ? 9 : 0
  }

  /** Matches the character set that begins at `p`. The result has the same encoding as in `#step`. */
  #stepSet(p: number, key: Uint8Array, k: number, end: number): number {
    const subject = characterAt(key, k, end)
    let isFound = false
    const set = readSet(this.#pattern, p, this.#to, (low, high) => {
      if (low <= subject && subject <= high) isFound = true
    })
    this.#left -= set.end - p
    return isFound === set.isNegated ? 0 : ((set.end - p) << 3) | characterBytes(key, k, end)
  }
}

/**
 * Parses the character set that begins at `p`, and calls `range` for each range. A single character has equal bounds.
 */
function readSet(
  pattern: Uint8Array,
  p: number,
  to: number,
  range: (low: number, high: number) => void,
): { readonly isNegated: boolean; readonly end: number } {
  const isNegated = p + 1 < to && pattern[p + 1] === CARET
  let at = isNegated ? p + 2 : p + 1
  while (at < to && pattern[at] !== CLOSE) {
    const isEscaped = pattern[at] === BACKSLASH && at + 1 < to
    if (isEscaped) at++
    const low = characterAt(pattern, at, to)
    at += characterBytes(pattern, at, to)
    if (!isEscaped && at + 1 < to && pattern[at] === DASH && pattern[at + 1] !== CLOSE) {
      const high = characterAt(pattern, at + 1, to)
      at += 1 + characterBytes(pattern, at + 1, to)
      range(Math.min(low, high), Math.max(low, high))
    } else {
      range(low, low)
    }
  }
  return { isNegated, end: at < to ? at + 1 : at }
}

/** Parses a pattern into the elements from which a `GlobAutomaton` is built. */
export function elementsOf(pattern: Uint8Array, from: number, to: number): (Element | typeof ANY_TEXT)[] {
  const elements: (Element | typeof ANY_TEXT)[] = []
  for (let p = from; p < to;) {
    const byte = pattern[p] as number
    if (byte === STAR) {
      elements.push(ANY_TEXT)
      p++
    } else if (byte === QUESTION) {
      elements.push({ ranges: [], isNegated: true })
      p++
    } else if (byte === OPEN) {
      const ranges: number[] = []
      const { isNegated, end } = readSet(pattern, p, to, (low, high) => ranges.push(low, high))
      elements.push({ ranges, isNegated })
      p = end
    } else {
      if (byte === BACKSLASH && p + 1 < to) p++
      const character = characterAt(pattern, p, to)
      elements.push({ ranges: [character, character], isNegated: false })
      p += characterBytes(pattern, p, to)
    }
  }
  return elements
}

export function* charactersOf(key: Uint8Array, start: number, end: number): Generator<number> {
  for (let k = start; k < end; k += characterBytes(key, k, end)) yield characterAt(key, k, end)
}

function isSpecial(byte: number): boolean {
  return byte === STAR || byte === QUESTION || byte === OPEN || byte === BACKSLASH
}

/** Decodes the code point that starts at byte offset `at`. */
function characterAt(bytes: Uint8Array, at: number, end: number): number {
  const lead = bytes[at] as number
  if (lead < 0x80) return lead
  const count = characterBytes(bytes, at, end)
  if (count === 1) return NO_CHARACTER + lead
  let point = lead & (0x7f >> count)
  for (let i = 1; i < count; i++) point = (point << 6) | ((bytes[at + i] as number) & 0x3f)
  return point
}

/** Returns the length of the UTF-8 character at offset `at`, from 1 to 4 bytes. */
function characterBytes(bytes: Uint8Array, at: number, end: number): number {
  const lead = bytes[at] as number
  if (lead < 0xc0) return 1
  const count = lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : 4
  if (at + count > end) return 1
  for (let i = 1; i < count; i++) if (((bytes[at + i] as number) & 0xc0) !== 0x80) return 1
  return count
}
