/**
 * Computes outage statistics from the calls recorded during each injected fault, and summarizes them over all faults of
 * the same kind.
 */

import type { Samples } from '../../test/harness/open-loop.ts'
import { type Episode, type Span, windowIn } from '../../test/harness/outage-windows.ts'
import { median, sum } from '../../test/harness/statistics.ts'

/** One injected fault. Times are in milliseconds on the monotonic clock. */
export interface Injection {
  readonly node: string
  readonly startMs: number
  /** When the fault took effect. */
  readonly atMs: number
  /** When the cluster was healthy again. */
  readonly wholeMs: number
  /** Whether the faulty node was the primary of each key, by key index. */
  readonly isHit: readonly boolean[]
  /** Why the cluster did not become healthy in the allowed time. */
  readonly problem: string | undefined
}

export interface InjectionFigures {
  readonly node: string
  /** The longest period of failed or late calls, over all keys. */
  readonly windowMs: number
  /** The total length of all periods of failed or late calls. */
  readonly badMs: number
  /** The time from the fault to the first successful call on a key whose primary was the faulty node. */
  readonly noSuccessMs: number
  /** The duration of the slowest call on a key whose primary was a different node. */
  readonly othersLongestMs: number
  readonly errors: number
  readonly unknown: number
  readonly wholeAfterMs: number
  readonly episodes: readonly Episode[]
}

export interface FailoverFigures {
  readonly faults: number
  readonly windowMedianMs: number
  readonly windowWorstMs: number
  readonly noSuccessMedianMs: number
  readonly noSuccessWorstMs: number
  readonly othersWorstMs: number
  readonly errors: number
  readonly unknown: number
  readonly problems: readonly string[]
  readonly each: readonly InjectionFigures[]
}

export function analyse(
  samples: Samples,
  injections: readonly Injection[],
  stallMs: number,
): FailoverFigures {
  const each = injections.map((injection) => figuresOf(samples, injection, stallMs))
  const windows = each.map(({ windowMs }) => windowMs)
  const gaps = each.map(({ noSuccessMs }) => noSuccessMs)
  return {
    faults: each.length,
    windowMedianMs: median(windows),
    windowWorstMs: Math.max(0, ...windows),
    noSuccessMedianMs: median(gaps),
    noSuccessWorstMs: Math.max(0, ...gaps),
    othersWorstMs: Math.max(0, ...each.map(({ othersLongestMs }) => othersLongestMs)),
    errors: sum(each.map(({ errors }) => errors)),
    unknown: sum(each.map(({ unknown }) => unknown)),
    problems: injections.flatMap(({ problem }) => problem ?? []),
    each,
  }
}

function figuresOf(samples: Samples, injection: Injection, stallMs: number): InjectionFigures {
  const { node, startMs, atMs, wholeMs, isHit } = injection
  const span: Span = { fromMs: startMs, toMs: wholeMs }
  const all = windowIn([samples], span, stallMs)
  const others = windowIn([samples], span, stallMs, ({ group }, at) => isHit[group[at] as number] !== true)
  let firstSuccessMs = wholeMs
  for (let at = 0; at < samples.dueMs.length; at++) {
    const [due, end] = [samples.dueMs[at] as number, samples.endMs[at] as number]
    // Ignore calls that were due before the fault began, because the faulty node itself may still have answered them.
    if (due < atMs || due > wholeMs || samples.outcome[at] !== 0) continue
    if (isHit[samples.group[at] as number] === true) firstSuccessMs = Math.min(firstSuccessMs, end)
  }
  return {
    node,
    windowMs: all.windowMs,
    badMs: all.badMs,
    noSuccessMs: firstSuccessMs - atMs,
    othersLongestMs: others.longestMs,
    errors: all.errors,
    unknown: all.unknown,
    wholeAfterMs: wholeMs - startMs,
    episodes: all.episodes,
  }
}
