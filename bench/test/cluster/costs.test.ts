import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { SCENARIOS } from '../../costs/scenarios.ts'
import { changesBetween, describeChange, describeGrowth, formatTable, parseTable } from '../../costs/table.ts'

const text = readFileSync(new URL('../../costs/recorded.tsv', import.meta.url), 'utf8')
const COUNTS = {
  clientCalls: 1000,
  nodeCalls: 1000,
  frames: 100,
  networkBytes: 100,
  diskBytes: 0,
  virtualMs: 10,
  loads: 10,
  entries: 100,
  hits: 50,
}

it('the recorded table has each scenario, also in a checkout with CRLF', () => {
  const table = parseTable(text.replaceAll(/\r?\n/g, '\r\n'))
  expect([...table.keys()]).toEqual([...SCENARIOS.keys()])
  expect(parseTable(formatTable(table))).toEqual(table)
})

it('a line with a conflict marker is refused', () => {
  expect(() => parseTable(`${text}<<<<<<< HEAD`)).toThrow('damaged line')
})

it('a cost is worse if it rises by over the tolerance, and the remaining entries and hits if they fall', () => {
  const after = {
    ...COUNTS,
    clientCalls: 1020,
    nodeCalls: 1021,
    frames: 50,
    diskBytes: 1,
    entries: 110,
    hits: 48,
  }
  const changes = changesBetween(new Map([['get', COUNTS]]), new Map([['get', after]]), 0.02)
  expect(changes.filter(({ isWorse }) => isWorse).map(describeChange)).toEqual([
    'get: node calls 1000 -> 1021 (+2.1 %)',
    'get: disk bytes 0 -> 1',
    'get: hits 50 -> 48 (-4.0 %)',
  ])
})

it('names the functions that grew most, but none whose file has only moved', () => {
  const before = { 'read (server/a.ts)': 100, 'note (engine/b.ts)': 10 }
  const after = { 'read (features/a.ts)': 100, 'note (engine/b.ts)': 15, 'raise (engine/b.ts)': 40 }
  expect(describeGrowth(before, after).map((line) => line.trim())).toEqual([
    '+40  raise (engine/b.ts)',
    '+5  note (engine/b.ts)',
  ])
})
