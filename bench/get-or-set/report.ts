/** Computes the results of the `get-or-set` benchmark, and formats them as tables. */

import type { Samples } from '../../test/harness/open-loop.ts'
import { quantile } from '../../test/harness/statistics.ts'
import { table } from '../../test/harness/table.ts'
import { LatencyHistogram } from '../peers/latency-histogram.ts'
import type { HitSamples, SubjectName } from './messages.ts'

export interface SubjectFigures {
  readonly subject: SubjectName
  readonly versions: Readonly<Record<string, string>>
  readonly loadsPerMiss: number
  readonly hits: HitFigures
  readonly hang: HangFigures
  /** The number of calls that failed or returned a wrong value, excluding the phase in which the servers hang. */
  readonly wrong: number
}

interface HitFigures {
  readonly perSecond: number
  readonly p50Us: number
  readonly p99Us: number
}

/**
 * Statistics of the requests that were due while the servers hung, for cached keys (`known`) and new keys (`unknown`).
 */
interface HangFigures {
  readonly known: WaitFigures
  readonly unknown: WaitFigures
  /** The number of failed requests for each error message, including the time just before and after the hang. */
  readonly errors: Readonly<Record<string, number>>
}

interface WaitFigures {
  readonly requests: number
  readonly failed: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
}

export interface HangWindow {
  readonly fromMs: number
  readonly toMs: number
}

export function hitsOf(samples: readonly HitSamples[]): HitFigures {
  const latencies = new LatencyHistogram()
  let perSecond = 0
  for (const one of samples) {
    latencies.add(one.latencies)
    perSecond += one.calls / one.seconds
  }
  return {
    perSecond: Math.round(perSecond),
    p50Us: Math.round(latencies.percentileUs(0.5)),
    p99Us: Math.round(latencies.percentileUs(0.99)),
  }
}

export function hangOf(samples: readonly Samples[], window: HangWindow): HangFigures {
  const errors: Record<string, number> = {}
  for (const one of samples)
    for (const [text, count] of Object.entries(one.errors)) errors[text] = (errors[text] ?? 0) + count
  return { known: waitsOf(samples, 0, window), unknown: waitsOf(samples, 1, window), errors }
}

function waitsOf(samples: readonly Samples[], group: number, { fromMs, toMs }: HangWindow): WaitFigures {
  const waits: number[] = []
  let failed = 0
  for (const one of samples) {
    for (const [at, dueMs] of one.dueMs.entries()) {
      if (one.group[at] !== group || dueMs < fromMs || dueMs >= toMs) continue
      waits.push((one.endMs[at] as number) - dueMs)
      if (one.outcome[at] !== 0) failed++
    }
  }
  return {
    requests: waits.length,
    failed,
    p50Ms: quantile(waits, 0.5),
    p99Ms: quantile(waits, 0.99),
    maxMs: quantile(waits, 1),
  }
}

export function render(figures: readonly SubjectFigures[]): string[] {
  const waits = ({ requests, failed, p50Ms, p99Ms, maxMs }: WaitFigures): string[] => [
    String(requests),
    String(failed),
    ...[p50Ms, p99Ms, maxMs].map((ms) => ms.toFixed(ms < 10 ? 1 : 0)),
  ]
  const hang = figures.flatMap(({ subject, hang: { known, unknown } }) => [
    [subject, 'cached', ...waits(known)],
    [subject, 'new', ...waits(unknown)],
  ])
  return [
    ...table([
      ['', 'hits/s', 'p50 µs', 'p99 µs', 'loads per miss'],
      ...figures.map(({ subject, hits, loadsPerMiss }) => [
        subject,
        hits.perSecond.toLocaleString('en-US'),
        String(hits.p50Us),
        String(hits.p99Us),
        loadsPerMiss.toFixed(2),
      ]),
    ]),
    '',
    'while the servers hang:',
    ...table([['', 'keys', 'requests', 'failed', 'p50 ms', 'p99 ms', 'max ms'], ...hang]),
    '',
  ]
}
