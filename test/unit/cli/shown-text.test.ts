/**
 * Tests that user-supplied text is escaped before printing, so that the text can neither control the terminal nor hide
 * characters.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { shownJson, shownText, widthOf, withoutHidden } from '../../../src/cli/terminal/shown-text.ts'
import { escapeControlCharacters, escapeExceptNewlines } from '../../../src/kernel/text/one-line.ts'

const ACTIVE = /(?!\n)[\p{Cc}\u2028\u2029\u202a-\u202e\u2066-\u2069]/u

describe('a key', () => {
  it.each(['user:1', 'a b', '名前', 'grüße', '🙂', '{a}:b', "it's"])('%j is shown as it is', (key) => {
    expect(shownText(key)).toBe(key)
  })

  it.each([
    ['', '""'],
    [' a', '" a"'],
    ['"a"', '"\\"a\\""'],
    ['a\nb', '"a\\nb"'],
    ['\u001b[2J', '"\\u001b[2J"'],
    ['a\u200bb', '"a\\u200bb"'],
    ['a\u00a0b', '"a\\u00a0b"'],
    ['\ufeffa', '"\\ufeffa"'],
    ['\u202egnp.exe', '"\\u202egnp.exe"'],
    ['\ud800', '"\\ud800"'],
    ['\u{e0041}', '"\\udb40\\udc41"'],
  ])('%j is shown as %s', (key, shown) => {
    expect(shownText(key)).toBe(shown)
  })

  it('can always be recovered from its displayed form', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (key) => {
        const shown = shownText(key)
        expect(shown).not.toMatch(ACTIVE)
        expect(shown.startsWith('"') ? JSON.parse(shown) : shown).toBe(key)
      }),
    )
  })
})

it('displayed JSON parses to the same value, and has no control characters except line breaks', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ stringUnit: 'binary' }), (value) => {
      const text = shownJson(value, 2)
      expect(text).not.toMatch(ACTIVE)
      expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)))
      expect(withoutHidden(JSON.stringify(value))).toBe(shownJson(value))
    }),
  )
})

it('`escapeExceptNewlines` keeps line breaks, whereas `escapeControlCharacters` escapes them', () => {
  expect(escapeExceptNewlines('no key a\u001b[0m\u0007\nask b')).toBe('no key a\\u001b[0m\\u0007\nask b')
  expect(escapeControlCharacters('a\nb\tc')).toBe('a\\nb\\tc')
})

it('wide characters take two columns, and combining characters take none', () => {
  expect(['ab', '名前', 'ｱ', 'e\u0301', '🙂'].map(widthOf)).toEqual([2, 4, 1, 1, 2])
})
