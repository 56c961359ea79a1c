/**
 * Matches a glob pattern in one pass over the key, for patterns on which backtracking takes too long (glob.ts).
 *
 * A bit set holds all pattern positions that the key's prefix so far can reach, and each character advances all
 * positions at once (Baeza-Yates and Gonnet, "A New Approach to Text Searching", 1992). Code points are grouped into
 * classes that the pattern cannot distinguish, so each character of the key costs one binary search for its class.
 *
 * For key length k and pattern length p, a match takes k × (p / 32 + log p) steps. Building the automaton takes p² / 32
 * steps.
 */

/** A pattern element that matches one character. `ranges` holds pairs of inclusive lower and upper code points. */
export interface Element {
  readonly ranges: readonly number[]
  readonly isNegated: boolean
}

/** The pattern element `*`, which matches any sequence of characters. */
export const ANY_TEXT = '*'

const BITS = 32

export class GlobAutomaton {
  /** The number of 32-bit words in a bit set of pattern positions. */
  readonly #words: number
  readonly #end: number
  /** The first code point of each character class, in ascending order. */
  readonly #classes: Float64Array
  /** One bit set per character class, holding the pattern positions that match the class's characters. */
  readonly #positionsByClass: Uint32Array
  /** The bit set of the pattern positions that have a `*`, and so can consume a character without advancing. */
  readonly #starPositions: Uint32Array
  #steps = 0

  constructor(pattern: readonly (Element | typeof ANY_TEXT)[]) {
    const elements = pattern.filter((one) => one !== ANY_TEXT)
    this.#end = elements.length
    this.#words = Math.floor(elements.length / BITS) + 1
    this.#starPositions = new Uint32Array(this.#words)
    let position = 0
    for (const one of pattern) {
      if (one === ANY_TEXT) add(this.#starPositions, 0, position)
      else position++
    }
    const bounds = new Set([0])
    for (const { ranges } of elements)
      for (let i = 0; i < ranges.length; i += 2)
        bounds.add(ranges[i] as number).add((ranges[i + 1] as number) + 1)
    this.#classes = Float64Array.from(bounds).sort()
    this.#positionsByClass = new Uint32Array(this.#classes.length * this.#words)
    for (const [at, element] of elements.entries()) this.#addElement(at, element)
  }

  /** The total work of all matches so far: binary search steps plus processed bit set words. */
  get steps(): number {
    return this.#steps
  }

  /** Returns whether the pattern matches a key, which is given as a sequence of code points. */
  matches(characters: Iterable<number>): boolean {
    const words = this.#words
    let now = new Uint32Array(words)
    let next = new Uint32Array(words)
    now[0] = 1
    for (const character of characters) {
      const takes = this.#classOf(character) * words
      let carry = 0
      for (let i = 0; i < words; i++) {
        const here = now[i] as number
        const moved = here & (this.#positionsByClass[takes + i] as number)
        next[i] = (moved << 1) | carry | (here & (this.#starPositions[i] as number))
        carry = moved >>> (BITS - 1)
      }
      this.#steps += words
      ;[now, next] = [next, now]
    }
    return has(now, 0, this.#end)
  }

  #addElement(position: number, { ranges, isNegated }: Element): void {
    const words = this.#words
    if (isNegated)
      for (let c = 0; c < this.#classes.length; c++) add(this.#positionsByClass, c * words, position)
    for (let i = 0; i < ranges.length; i += 2) {
      const last = this.#classOf(ranges[i + 1] as number)
      for (let c = this.#classOf(ranges[i] as number); c <= last; c++) {
        if (isNegated) remove(this.#positionsByClass, c * words, position)
        else add(this.#positionsByClass, c * words, position)
      }
    }
  }

  /** Returns the index of the character's class, which is the last class that begins at or before the character. */
  #classOf(character: number): number {
    let low = 0
    let high = this.#classes.length - 1
    while (low < high) {
      this.#steps++
      const middle = (low + high + 1) >>> 1
      if ((this.#classes[middle] as number) <= character) low = middle
      else high = middle - 1
    }
    return low
  }
}

function add(sets: Uint32Array, start: number, position: number): void {
  const at = start + Math.floor(position / BITS)
  sets[at] = (sets[at] as number) | (1 << (position % BITS))
}

function remove(sets: Uint32Array, start: number, position: number): void {
  const at = start + Math.floor(position / BITS)
  sets[at] = (sets[at] as number) & ~(1 << (position % BITS))
}

function has(sets: Uint32Array, start: number, position: number): boolean {
  return ((sets[start + Math.floor(position / BITS)] as number) & (1 << (position % BITS))) !== 0
}
