import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { elementsOf, Glob } from '../../../src/kernel/glob/glob.ts'
import { GlobAutomaton } from '../../../src/kernel/glob/glob-automaton.ts'
import { sized } from '../../support/runner/test-size.ts'

const encoder = new TextEncoder()

function matches(pattern: string, key: string): boolean {
  const p = encoder.encode(`<${pattern}>`)
  const k = encoder.encode(`(${key})`)
  return new Glob(p, 1, p.length - 1).matches(k, 1, k.length - 1)
}

/**
 * A recursive reference implementation of glob matching on characters. It follows the rules of Redis, except for a `-`
 * at the end of a set.
 */
function reference(pattern: readonly string[], key: readonly string[]): boolean {
  const [first, ...rest] = pattern
  const [subject, ...others] = key
  if (first === undefined) return subject === undefined
  if (first === '*') return reference(rest, key) || (subject !== undefined && reference(pattern, others))
  if (subject === undefined) return false
  if (first === '?') return reference(rest, others)
  if (first === '[') {
    const isNegated = rest[0] === '^'
    const { has, after } = readSet(isNegated ? rest.slice(1) : rest)
    return has(subject) !== isNegated && reference(after, others)
  }
  if (first === '\\' && rest.length > 0) return rest[0] === subject && reference(rest.slice(1), others)
  return first === subject && reference(rest, others)
}

function readSet(pattern: readonly string[]): { has: (char: string) => boolean; after: readonly string[] } {
  const point = (char: string | undefined): number => char?.codePointAt(0) as number
  const ranges: (readonly [number, number])[] = []
  let at = 0
  while (at < pattern.length && pattern[at] !== ']') {
    if (pattern[at] === '\\' && at + 1 < pattern.length) {
      ranges.push([point(pattern[at + 1]), point(pattern[at + 1])])
      at += 2
    } else if (pattern[at + 1] === '-' && at + 2 < pattern.length && pattern[at + 2] !== ']') {
      const bounds = [point(pattern[at]), point(pattern[at + 2])]
      ranges.push([Math.min(...bounds), Math.max(...bounds)])
      at += 3
    } else {
      ranges.push([point(pattern[at]), point(pattern[at])])
      at++
    }
  }
  const has = (char: string): boolean =>
    ranges.some(([low, high]) => low <= point(char) && point(char) <= high)
  return { has, after: pattern.slice(at + 1) }
}

const SPECIAL = ['*', '?', '[', '[', ']', ']', '^', '-', '\\']

async function expectSameAsReference(letters: readonly string[], runs: number): Promise<void> {
  const keys = fc.array(fc.constantFrom(...letters, '-', '^', ']'), { maxLength: 10 })
  const patterns = fc.array(fc.constantFrom(...letters, ...SPECIAL), { minLength: 1, maxLength: 10 })
  let matched = 0
  await fc.assert(
    fc.property(patterns, keys, (pattern, key) => {
      const expected = reference(pattern, key)
      if (expected) matched++
      expect(matches(pattern.join(''), key.join(''))).toBe(expected)
    }),
    { numRuns: runs },
  )
  expect(matched).toBeGreaterThan(runs / 100)
}

describe('a glob pattern', () => {
  it('matches the same keys as the reference implementation', async () => {
    await expectSameAsReference(['a', 'b', 'c', ':'], sized(1000, 30_000))
  })

  it('handles UTF-8 characters of one to four bytes', async () => {
    // The characters have similar UTF-8 encodings. é and è share their first byte, é and ɩ share their last byte, and
    // 🙂 and 🙃 differ only in the fourth byte.
    await expectSameAsReference(['a', 'é', 'è', 'ɩ', '漢', '🙂', '🙃'], sized(1000, 30_000))
  })

  it.each([
    ['', 'anything', true],
    ['user:*', 'user:1', true],
    ['user:*', 'users', false],
    ['*:1', 'user:1', true],
    ['h?llo', 'hello', true],
    ['h?llo', 'hüllo', true],
    ['h?llo', 'h🙂llo', true],
    ['h?llo', 'hllo', false],
    ['h[ae]llo', 'hallo', true],
    ['h[^e]llo', 'hello', false],
    ['h[^e]llo', 'hüllo', true],
    ['h[^ü]llo', 'hüllo', false],
    ['caf[éè]', 'cafè', true],
    ['caf[éè]', 'cafê', false],
    ['*[^é]', 'é', false],
    ['[à-ü]*', 'été', true],
    ['[а-я]*', 'ключ', true],
    ['[🙂-🙄]', '🙃', true],
    ['[a-c]*', 'cat', true],
    ['[c-a]*', 'bat', true],
    ['[0-9a-z_-]', '-', true],
    ['[!a]', 'a', true],
    ['[!a]', 'b', false],
    ['[\\]]', ']', true],
    ['[a\\-c]', 'b', false],
    ['[a\\-c]', '-', true],
    ['[\\^a]', '^', true],
    ['\\[a\\]', '[a]', true],
    ['\\é', 'é', true],
    ['[]', 'a', false],
    ['[^]', 'a', true],
    ['a[bc', 'ac', true],
    ['a[bc', 'a[bc', false],
    ['\\*', '*', true],
    ['\\*', 'a', false],
    ['a\\', 'a\\', true],
    ['\ufeff*', '\ufeffuser', true],
    ['\ufeff*', 'user', false],
  ] as const)('matching %j against the key %j returns %s', (pattern, key, expected) => {
    expect(matches(pattern, key)).toBe(expected)
  })

  it('treats each invalid UTF-8 byte as one character', () => {
    const key = Uint8Array.of(0xff, 0xc3, 0x61)
    const is = (pattern: string): boolean => {
      const bytes = encoder.encode(pattern)
      return new Glob(bytes, 0, bytes.length).matches(key, 0, key.length)
    }
    expect([is('??a'), is('[^x][^x]a'), is('???'), is('?a'), is('[ÿ]*')]).toEqual([
      true,
      true,
      true,
      false,
      false,
    ])
  })

  it.each([
    ['many stars', '*a'.repeat(500)],
    ['a long suffix that almost matches at every position', `*${'a'.repeat(510)}b`],
    ['many ? wildcards', `*${'a?'.repeat(400)}b`],
    ['unclosed character classes', '*[b'.repeat(340)],
    ['long character classes', `*[${'b'.repeat(1000)}]`],
    ['many character classes', `*${'[a-c]'.repeat(200)}d`],
    ['character classes that have many ranges', `*${'[^b-cd-e]'.repeat(100)}z`],
    ['escapes', `*${'\\a'.repeat(500)}b`],
    ['three-byte characters', `*${'漢'.repeat(300)}字`],
  ])('matching takes far fewer steps than pattern length times key length (pattern with %s)', (_, text) => {
    const pattern = encoder.encode(text)
    const key = encoder.encode((text.includes('漢') ? '漢' : 'a').repeat(1024)).subarray(0, 1023)
    const glob = new Glob(pattern)
    const isMatch = glob.matches(key, 0, key.length)
    expect(isMatch).toBe(text === '*a'.repeat(500))
    const firstSteps = glob.steps
    for (let i = 0; i < 9; i++) expect(glob.matches(key, 0, key.length)).toBe(isMatch)
    // The limit divides the pattern length by 32, because each step of the automaton processes 32 pattern positions
    // (one machine word).
    const most = key.length * (pattern.length / 32 + 12) + 4 * (key.length + pattern.length) + 2000
    expect(glob.steps).toBeLessThan(10 * most)
    expect(firstSteps).toBeLessThan(most)
    expect(most).toBeLessThan((key.length * pattern.length) / 10)
  })
})

/** Matches the key's characters with `GlobAutomaton` alone, without backtracking. */
function matchesOnePass(pattern: string, key: string): boolean {
  // Calls the automaton directly, because `Glob` switches from backtracking to the automaton only for longer keys.
  const bytes = encoder.encode(pattern)
  return new GlobAutomaton(elementsOf(bytes, 0, bytes.length)).matches(
    [...key].map((character) => character.codePointAt(0) as number),
  )
}

it.each([
  ['letters', ['a', 'b', 'c', ':']],
  ['characters of every UTF-8 length', ['a', 'é', 'è', 'ɩ', '漢', '🙂', '🙃']],
])('the glob automaton gives the same results as the backtracking matcher, with %s', async (_, letters) => {
  const keys = fc.array(fc.constantFrom(...letters, '-', '^', ']'), { maxLength: 10 })
  const patterns = fc.array(fc.constantFrom(...letters, ...SPECIAL), { minLength: 1, maxLength: 70 })
  await fc.assert(
    fc.property(
      fc.oneof(
        patterns,
        patterns.map((list) => list.slice(0, 8)),
      ),
      keys,
      (pattern, key) => {
        expect(matchesOnePass(pattern.join(''), key.join(''))).toBe(matches(pattern.join(''), key.join('')))
      },
    ),
    { numRuns: sized(1500, 50_000) },
  )
})
