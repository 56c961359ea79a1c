/** Reads, writes and compares tables of costs. A table has a line for each scenario, with tabs between its counts. */

import type { FunctionCalls } from './function-calls.ts'

const TITLES = {
  clientCalls: 'client calls',
  nodeCalls: 'node calls',
  frames: 'frames',
  networkBytes: 'network bytes',
  diskBytes: 'disk bytes',
  virtualMs: 'virtual ms',
  loads: 'loads',
  entries: 'entries',
  hits: 'hits',
} as const

export type Column = keyof typeof TITLES
export type Counts = Readonly<Record<Column, number>>
export type Table = ReadonlyMap<string, Counts>

export interface Change {
  readonly scenario: string
  readonly column: Column
  readonly before: number
  readonly after: number
  readonly isWorse: boolean
}

const COLUMNS = Object.keys(TITLES) as Column[]
/** A scenario is worse if less of these remains. All other columns are costs. */
const GAINS: readonly Column[] = ['entries', 'hits']
const FUNCTIONS_SHOWN = 8

export function formatTable(table: Table): string {
  const rows = [...table].map(([scenario, counts]) => [scenario, ...COLUMNS.map((column) => counts[column])])
  return [['scenario', ...Object.values(TITLES)], ...rows].map((row) => `${row.join('\t')}\n`).join('')
}

export function parseTable(text: string): Table {
  const rows = text.trim().split(/\r?\n/).slice(1)
  return new Map(
    rows.map((row) => {
      const [scenario = '', ...cells] = row.split('\t')
      const counts = Object.fromEntries(COLUMNS.map((column, at) => [column, Number(cells[at])])) as Counts
      if (Object.values(counts).some(Number.isNaN)) throw new Error(`the table has a damaged line: ${row}`)
      return [scenario, counts]
    }),
  )
}

/** Returns the counts that differ by more than the share `tolerance`, in the scenarios that both tables have. */
export function changesBetween(earlier: Table, now: Table, tolerance: number): Change[] {
  return [...now].flatMap(([scenario, counts]) =>
    COLUMNS.flatMap((column) => {
      const [before, after] = [earlier.get(scenario)?.[column], counts[column]]
      if (before === undefined || Math.abs(after - before) <= tolerance * before) return []
      return {
        scenario,
        column,
        before,
        after,
        isWorse: GAINS.includes(column) ? after < before : after > before,
      }
    }),
  )
}

export function describeChange({ scenario, column, before, after }: Change): string {
  const percent =
    before === 0 ? '' : ` (${after > before ? '+' : ''}${(100 * (after / before - 1)).toFixed(1)} %)`
  return `${scenario}: ${TITLES[column]} ${before} -> ${after}${percent}`
}

/** Returns a line for each of the functions whose calls grew most. A file may have moved to another folder. */
export function describeGrowth(before: FunctionCalls, after: FunctionCalls): string[] {
  const withoutFolders = (name: string): string => name.replace(/\(.*\//, '(')
  const earlier = new Map<string, number>()
  for (const [name, calls] of Object.entries(before))
    earlier.set(withoutFolders(name), calls + (earlier.get(withoutFolders(name)) ?? 0))
  return Object.entries(after)
    .map(([name, calls]) => ({
      name,
      growth: calls - (before[name] ?? earlier.get(withoutFolders(name)) ?? 0),
    }))
    .filter(({ growth }) => growth > 0)
    .sort((a, b) => b.growth - a.growth)
    .slice(0, FUNCTIONS_SHOWN)
    .map(({ name, growth }) => `${`+${growth}`.padStart(12)}  ${name}`)
}
