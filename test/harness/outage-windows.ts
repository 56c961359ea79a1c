/**
 * Computes the outage that clients saw during a fault, from calls made at a fixed rate. A call is *bad* from its due
 * time to its end if it failed, had an unknown outcome, or took longer than a threshold. Bad calls that overlap, or are
 * less than `APART_MS` apart, form one *episode*. The *window* of a fault is its longest episode. This definition is
 * strict, because a stalled call that finally succeeds counts as much as an error.
 */

import type { Samples } from './open-loop.ts'
import { sum } from './statistics.ts'

export interface Span {
  readonly fromMs: number
  readonly toMs: number
}

/** A continuous period of failed, uncertain or slow calls. Its times are relative to the start of the examined span. */
export interface Episode extends Span {
  readonly errors: number
  readonly unknown: number
  readonly stalled: number
}

export interface WindowSummary {
  /** The duration of the longest episode, which is a continuous period of failed, uncertain or slow calls. */
  readonly windowMs: number
  /** The total duration of all episodes (periods of failed, uncertain or slow calls). */
  readonly badMs: number
  readonly errors: number
  readonly unknown: number
  /** The number of calls that succeeded, but took longer than the stall threshold. */
  readonly stalled: number
  /** The duration of the slowest call, including failed calls. */
  readonly longestMs: number
  readonly episodes: readonly Episode[]
}

const APART_MS = 200

interface BadCall extends Span {
  readonly outcome: number
}

/**
 * Summarizes the outage episodes within `span`.
 * @param counts selects the calls to include, by their index in the samples. By default, all calls are included.
 */
export function windowIn(
  all: readonly Samples[],
  span: Span,
  stallMs: number,
  counts: (samples: Samples, at: number) => boolean = () => true,
): WindowSummary {
  const bad: BadCall[] = []
  let longestMs = 0
  for (const samples of all) {
    const { dueMs, endMs, outcome } = samples
    for (let at = 0; at < dueMs.length; at++) {
      const [fromMs, toMs] = [dueMs[at] as number, endMs[at] as number]
      if (toMs < span.fromMs || fromMs > span.toMs || !counts(samples, at)) continue
      longestMs = Math.max(longestMs, toMs - fromMs)
      if (outcome[at] === 0 && toMs - fromMs <= stallMs) continue
      bad.push({ fromMs: Math.max(fromMs, span.fromMs), toMs, outcome: outcome[at] as number })
    }
  }
  const episodes = episodesOf(bad, span.fromMs)
  return {
    windowMs: Math.max(0, ...episodes.map(({ fromMs, toMs }) => toMs - fromMs)),
    badMs: sum(episodes.map(({ fromMs, toMs }) => toMs - fromMs)),
    errors: sum(episodes.map(({ errors }) => errors)),
    unknown: sum(episodes.map(({ unknown }) => unknown)),
    stalled: sum(episodes.map(({ stalled }) => stalled)),
    longestMs,
    episodes,
  }
}

function episodesOf(bad: readonly BadCall[], zeroMs: number): Episode[] {
  const episodes: { fromMs: number; toMs: number; errors: number; unknown: number; stalled: number }[] = []
  for (const { fromMs, toMs, outcome } of [...bad].sort((a, b) => a.fromMs - b.fromMs)) {
    let last = episodes.at(-1)
    if (last === undefined || fromMs - zeroMs > last.toMs + APART_MS) {
      last = { fromMs: fromMs - zeroMs, toMs: 0, errors: 0, unknown: 0, stalled: 0 }
      episodes.push(last)
    }
    last.toMs = Math.max(last.toMs, toMs - zeroMs)
    if (outcome === 1) last.errors++
    else if (outcome === 2) last.unknown++
    else last.stalled++
  }
  return episodes
}

export interface OutsideSummary {
  readonly calls: number
  readonly errors: number
  readonly unknown: number
}

/** Counts the calls that lie outside all the given time spans, and the failures among those calls. */
export function outside(all: readonly Samples[], spans: readonly Span[]): OutsideSummary {
  let [calls, errors, unknown] = [0, 0, 0]
  for (const { dueMs, endMs, outcome } of all) {
    for (let at = 0; at < dueMs.length; at++) {
      const due = dueMs[at] as number
      const end = endMs[at] as number
      if (spans.some(({ fromMs, toMs }) => end >= fromMs && due <= toMs)) continue
      calls++
      if (outcome[at] === 1) errors++
      else if (outcome[at] === 2) unknown++
    }
  }
  return { calls, errors, unknown }
}
