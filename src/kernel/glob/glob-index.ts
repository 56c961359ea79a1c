/**
 * Finds the glob patterns that match a key, without trying every pattern.
 *
 * Each pattern is indexed under one n-gram of its literal text, which every matching key must contain. The index picks
 * the n-gram that has the fewest patterns so far, so that patterns with a common prefix or suffix spread out. A search
 * tries only the patterns indexed under the key's n-grams, and the patterns without literal text.
 */

import { charactersOf, elementsOf, Glob } from './glob.ts'
import { ANY_TEXT } from './glob-automaton.ts'

/** The number of characters in an n-gram. Shorter literal text is used whole. */
const GRAM_LENGTH = 4
const EMPTY_GRAM = 0

export class GlobIndex<T> {
  readonly #itemsByPattern = new Map<string, T[]>()
  /** The patterns, indexed by the hash of an n-gram. A hash collision only costs an unnecessary match attempt. */
  readonly #patternsByGram = new Map<number, { readonly glob: Glob; readonly items: readonly T[] }[]>()

  get isEmpty(): boolean {
    return this.#itemsByPattern.size === 0
  }

  /** Registers an item under a pattern. The pattern's bytes must not change afterwards. */
  add(pattern: Uint8Array, item: T): void {
    const text = Buffer.from(pattern).toString('latin1')
    const items = this.#itemsByPattern.get(text) ?? []
    if (items.push(item) > 1) return
    this.#itemsByPattern.set(text, items)
    const countOf = (gram: number): number => this.#patternsByGram.get(gram)?.length ?? 0
    const [gram = EMPTY_GRAM] = gramsOf(pattern).sort((a, b) => countOf(a) - countOf(b))
    const patterns = this.#patternsByGram.getOrInsert(gram, [])
    patterns.push({ glob: new Glob(pattern), items })
  }

  /** Returns the items of each pattern that matches `key[0..end)`. */
  matching(key: Uint8Array, end: number): (readonly T[])[] {
    const characters = [...charactersOf(key, 0, end)]
    const grams = new Set([EMPTY_GRAM])
    for (let from = 0; from < characters.length; from++) {
      const to = Math.min(characters.length, from + GRAM_LENGTH)
      for (let at = from, gram = EMPTY_GRAM; at < to; at++) {
        gram = extendGram(gram, characters[at] ?? 0)
        if (this.#patternsByGram.has(gram)) grams.add(gram)
      }
    }
    const matches: (readonly T[])[] = []
    for (const gram of grams)
      for (const { glob, items } of this.#patternsByGram.get(gram) ?? [])
        if (glob.matches(key, 0, end)) matches.push(items)
    return matches
  }
}

function gramsOf(pattern: Uint8Array): number[] {
  const literals: number[][] = [[]]
  for (const element of elementsOf(pattern, 0, pattern.length)) {
    const [low, high, further] = element === ANY_TEXT || element.isNegated ? [] : element.ranges
    if (low !== undefined && low === high && further === undefined) literals.at(-1)?.push(low)
    else literals.push([])
  }
  return literals.flatMap((literal) =>
    literal
      .slice(0, Math.max(1, literal.length - GRAM_LENGTH + 1))
      .map((_, from) => literal.slice(from, from + GRAM_LENGTH).reduce(extendGram, EMPTY_GRAM)),
  )
}

/** Extends an n-gram's hash by one character. The hash has 30 bits, so that V8 keeps it as a small integer. */
function extendGram(gram: number, character: number): number {
  return (Math.imul(gram, 257) + character) & 0x3fff_ffff
}
