/** Formats the results of each part of the `stores` benchmark, and checks them against the goals. */

import type { BehindResult } from '../../test/harness/stores/fault-runs.ts'
import { keyOf } from '../../test/harness/stores/table.ts'
import type { Comparison } from '../../test/harness/stores/writers.ts'
import { table } from '../../test/harness/table.ts'
import type { Misses } from './misses.ts'
import type { Rate, Rates } from './rates.ts'

export interface Report {
  readonly lines: readonly string[]
  readonly checks: readonly (readonly [holds: boolean, text: string])[]
}

const OF_SET_MIN = 0.5
const OF_UPSERTS_MIN = 5
const KEYS_PER_QUERY_MIN = 50
/** The fraction of writes that must be acknowledged, because a run in which most writes fail proves nothing. */
const ACKNOWLEDGED_SHARE_MIN = 0.9

export function ratesReport({ set, behind, upsert }: Rates, isJudged: boolean): Report {
  const row = (name: string, { perSecond, applicationUs, nodesUs, databaseUs }: Rate): string[] => [
    name,
    count(perSecond),
    ...[applicationUs, nodesUs, databaseUs].map((us) => us.toFixed(1)),
  ]
  const ratio = (other: Rate, name: string, min: number): [boolean, string] => {
    const times = behind.perSecond / other.perSecond
    const goal = isJudged ? `goal: at least ${min}` : 'not judged'
    return [!isJudged || times >= min, `write-behind reaches ${times.toFixed(2)} × ${name} (${goal})`]
  }
  return {
    lines: table([
      ['', 'writes/s', 'CPU µs per write: application', 'nodes', 'PostgreSQL'],
      row('plain set', set),
      row('write-behind, with its flushes', behind),
      row('single upserts', upsert),
    ]),
    checks: [ratio(set, 'plain set', OF_SET_MIN), ratio(upsert, 'single upserts', OF_UPSERTS_MIN)],
  }
}

/**
 * Reports how many database queries the concurrent cache misses have caused. Only the first run is checked against the
 * target number of keys per query.
 */
export function missesReport(runs: readonly [Misses, ...Misses[]]): Report {
  const [{ keys, queries, callers }] = runs
  const wrong = runs.reduce((sum, run) => sum + run.wrong, 0)
  return {
    lines: table([
      ['calls under way', 'keys', 'queries', 'keys per query'],
      ...runs.map((run) => [run.callers, run.keys, run.queries, run.keys / run.queries].map(count)),
    ]),
    checks: [
      [
        keys / queries >= KEYS_PER_QUERY_MIN,
        `${count(callers)} calls make at most 1 query per ${KEYS_PER_QUERY_MIN} keys`,
      ],
      [wrong === 0, `${wrong} calls returned something else than their row`],
    ],
  }
}

export function behindReport(result: BehindResult): Report {
  const { lines, checks } = comparisonReport([result])
  const text = `the paused flusher sent ${result.overtaken} outdated rows (there must be some)`
  return { lines, checks: [...checks, [result.overtaken > 0, text]] }
}

/**
 * Reports whether the database and the cache match the acknowledged writes.
 * @param rests the comparisons made during one run, in chronological order
 */
export function comparisonReport(rests: readonly Comparison[]): Report {
  const { acknowledged, unknown, failed, keys } = rests.at(-1) as Comparison
  const writes = acknowledged + unknown + failed
  const sum = (figure: 'cached' | 'rowsOfUnknown'): number =>
    rests.reduce((all, rest) => all + rest[figure], 0)
  const wrong = rests.flatMap((rest) => rest.wrong)
  const differing = rests.flatMap((rest) => rest.differing)
  return {
    lines: [
      `${count(writes)} writes of ${count(keys)} keys: ${count(acknowledged)} acknowledged, ${unknown} with an unknown outcome, ${failed} failed`,
      `${sum('rowsOfUnknown')} rows had a write with an unknown outcome`,
    ],
    checks: [
      [
        acknowledged >= ACKNOWLEDGED_SHARE_MIN * writes,
        `${((100 * acknowledged) / writes).toFixed(2)} % of the writes were acknowledged`,
      ],
      [wrong.length === 0, `${wrong.length} rows lack their last acknowledged write${examples(wrong)}`],
      [
        differing.length === 0 && sum('cached') > 0,
        `${differing.length} of ${count(sum('cached'))} cached entries differ from their rows${examples(differing)}`,
      ],
    ],
  }
}

function examples(keys: readonly number[]): string {
  return keys.length === 0 ? '' : `, such as ${keys.slice(0, 5).map(keyOf).join(', ')}`
}

function count(number: number): string {
  return Math.round(number).toLocaleString('en-US')
}
