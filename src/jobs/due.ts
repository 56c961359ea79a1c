/**
 * Decides which scheduled time of a job to run: the latest due time, unless its start deadline has passed. Earlier
 * times count as missed, and so do times that passed during the previous run. A job never runs twice concurrently, and
 * missed runs are not made up.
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

/** The limit for counting missed runs, which are enumerated one by one at about ten microseconds each. */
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
