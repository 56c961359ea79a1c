/** Tests that no line of a table is wider than the terminal, and that no cell is cut off. */

import { describe, expect, it } from 'vitest'
import { namedValues, table } from '../../../src/cli/terminal/table.ts'

const lines = (text: string): string[] => text.split('\n')
const widest = (text: string): number => Math.max(...lines(text).map((line) => line.length))

describe('a table', () => {
  it('aligns texts on the left and numbers on the right', () => {
    const rows = [
      ['a', 5, 'x'],
      ['long', 1234, ''],
    ]
    expect(lines(table(['NAME', 'COUNT', 'MORE'], rows, 80))).toEqual([
      'NAME  COUNT  MORE',
      'a         5  x',
      'long   1234',
    ])
  })

  it('omits columns that hold only default values if the terminal is too narrow', () => {
    const head = ['NAME', { title: 'KIND', usual: 'lru' }, { title: 'FAILED', usual: 0 }, 'END']
    const usual = [['a', 'lru', 0, 'z']]
    expect(lines(table(head, usual, 80))[0]).toBe('NAME  KIND  FAILED  END')
    expect(lines(table(head, usual, 16))[0]).toBe('NAME  KIND  END')
    expect(lines(table(head, usual, 10))[0]).toBe('NAME  END')
    expect(lines(table(head, [...usual, ['b', 'fifo', 0, 'z']], 16))[0]).toBe('NAME  KIND  END')
    const all = table(head, [['a', 'fifo', 1, 'z']], 16)
    for (const part of ['NAME', 'KIND', 'FAILED', 'END', 'fifo', '1']) expect(all).toContain(part)
  })

  it('wraps the text of its widest columns if omitting columns does not save enough space', () => {
    const result = 'node1 has nothing to do and node2 has nothing to do'
    const text = table(['TIME', 'RESULT'], [['2026-12-22T21:29:39Z', result]], 50)
    expect(lines(text)).toEqual([
      'TIME                  RESULT',
      '2026-12-22T21:29:39Z  node1 has nothing to do and',
      '                      node2 has nothing to do',
    ])
  })

  it('breaks long words after punctuation', () => {
    const address = 'cache-1.eu-central.example.internal:7401'
    expect(lines(table(['NODE', 'ADDRESS'], [['n', address]], 30))).toEqual([
      'NODE  ADDRESS',
      'n     cache-1.eu-central.',
      '      example.internal:7401',
    ])
  })

  it('prints each row as a list of names and values if there are too many columns', () => {
    const head = Array.from({ length: 8 }, (_, i) => `COLUMN ${i}`)
    const text = table(head, [head.map((_, i) => 'x'.repeat(20 + i)), head.map(() => 'y')], 60)
    expect(widest(text)).toBeLessThanOrEqual(60)
    expect(lines(text)).toHaveLength(17)
    expect(lines(text)[7]).toBe(`COLUMN 7  ${'x'.repeat(27)}`)
  })

  it('has all columns and one line per row if the output is not a terminal', () => {
    const head = ['A', { title: 'B', usual: 0 }]
    expect(lines(table(head, [['x '.repeat(200), 0]], Number.POSITIVE_INFINITY))).toHaveLength(2)
    expect(table(head, [], Number.POSITIVE_INFINITY)).toBe('A  B')
  })

  it('aligns cells by display width, not by the number of characters', () => {
    expect(
      lines(
        table(
          ['KEY', 'N'],
          [
            ['名前', 1],
            ['ab', 2],
          ],
          80,
        ),
      ),
    ).toEqual(['KEY   N', '名前  1', 'ab    2'])
  })

  it('shows control characters in cells as escapes', () => {
    expect(lines(table(['KEY'], [['a\u001b[31m\nb']], 80))).toEqual(['KEY', 'a\\u001b[31m\\nb'])
  })
})

it('`namedValues` wraps a long value within the value column', () => {
  expect(
    namedValues(
      [
        ['a', 'one two three four'],
        ['long', 'x'],
      ],
      20,
    ),
  ).toBe('a     one two three\n      four\nlong  x')
})
