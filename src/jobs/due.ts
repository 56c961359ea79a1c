/**
 * Decides whether a scheduled job should run now.
 *
 * If several runs are due, only the latest is started, and only if its start deadline has not passed. The other runs
 * count as missed, and are not made up later. A run that becomes due during the previous run is missed too, so a job
 * never runs twice concurrently.
 */

import type { JobRecord } from '../topology/jobs.ts'
import type { Schedule } from './schedule.ts'

export type Due =
  | { readonly kind: 'wait'; readonly untilMs: number | undefined }
  | { readonly kind: 'run'; readonly atMs: number }
  | {
      readonly kind: 'missed'
      readonly fromMs: number
      readonly toMs: number
      /** The number of missed runs, capped at `COUNT_MAX`. */
      readonly count: number
      readonly reason: string
    }

/** Counting of missed runs stops at this number, because computing each missed run takes about ten microseconds. */
export const COUNT_MAX: number = 60

export const STILL_RUNNING: string = 'the previous run was still in progress'
export const NOBODY_UP: string = 'no node was available to run it in time'

/**
 * Returns whether the job should wait, run now, or record missed runs.
 * @param job a job that has no run in progress
 */
export function nextDue(job: JobRecord, schedule: Schedule, nowMs: number): Due {
  const { accountedMs, busyUntilMs, startWithinMs } = job
  const first = schedule.next(accountedMs)
  if (first === undefined || first > nowMs) return { kind: 'wait', untilMs: first }
  if (first <= busyUntilMs) return missedUpTo(schedule, first, Math.min(busyUntilMs, nowMs), STILL_RUNNING)
  const latest = schedule.latest(nowMs) ?? first
  if (latest > first && nowMs - latest <= startWithinMs)
    return missedUpTo(schedule, first, latest - 1, NOBODY_UP)
  if (nowMs - latest > startWithinMs) return missedUpTo(schedule, first, latest, NOBODY_UP)
  return { kind: 'run', atMs: first }
}

function missedUpTo(schedule: Schedule, first: number, untilMs: number, reason: string): Due {
  let count = 0
  let toMs = first
  for (let at: number | undefined = first; at !== undefined && at <= untilMs; at = schedule.next(at)) {
    toMs = at
    if (++count < COUNT_MAX) continue
    toMs = Math.max(toMs, schedule.latest(untilMs) ?? toMs)
    break
  }
  return { kind: 'missed', fromMs: first, toMs, count, reason }
}
