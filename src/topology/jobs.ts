/**
 * The jobs in the topology record: their definitions and schedules, the open (unfinished) runs with their owners, and
 * the results of recent runs. Because this state is in the record, consensus decides which node runs a job, and losing
 * a node loses no job state.
 *
 * Invariants, maintained by apply-jobs.ts:
 * 1. A job has at most one open run, and an open run has one owner.
 * 2. A job's `accountedMs` only rises while its schedule is unchanged. Each scheduled time is thus either assigned to a
 *    run or reported as missed, exactly once.
 * 3. An open run gets a new owner only if its owner is no longer up. Until then, only the owner can restart the run.
 * 4. A run is ended once, by its owner, and leaves one entry in the history. The history is bounded.
 *
 * A record without jobs omits this part, and has the same bytes as in a release that does not support jobs.
 */

import type { ProcessName } from './process-name.ts'

/** A job as an operator has defined it. */
export interface JobDefinition {
  readonly name: string
  /** The kind of work that the job performs. */
  readonly kind: string
  /** The schedule as a cron expression. With an empty string, the job runs only on request. */
  readonly schedule: string
  /** The IANA name of the time zone in which `schedule` is interpreted. */
  readonly timeZone: string
  /** The maximum duration of a run, after which the run is stopped. */
  readonly timeLimitMs: number
  /** How long after its scheduled time a run may still start. After that, the run counts as missed. */
  readonly startWithinMs: number
  /** The job's parameters as JSON. Their meaning depends on `kind`. */
  readonly spec: string
}

export interface JobRecord extends JobDefinition {
  /**
   * The wall-clock time up to which the job's schedule has been handled. Every run that was due by then has been
   * assigned to a node or reported as missed.
   */
  readonly accountedMs: number
  /**
   * The time at which the job's last run ended, or 0 if no run has ended yet. The time comes from the wall clock of the
   * node that ran the job.
   */
  readonly busyUntilMs: number
  readonly doneCount: number
  readonly failedCount: number
  readonly missedCount: number
}

/** Identifies a run. */
export interface RunName {
  readonly job: string
  /** The scheduled time, or the time of the request for a manual run. */
  readonly atMs: number
  /** Whether an operator requested the run. */
  readonly isManual: boolean
}

export interface OpenRun extends RunName {
  readonly kind: string
  readonly spec: string
  readonly timeLimitMs: number
  /** Whether the run only reports what it would do. */
  readonly isDryRun: boolean
  readonly owner: ProcessName
  /** The number of the attempt, which starts at 1 and rises each time the run is taken over. */
  readonly attempt: number
  readonly startedMs: number
  /** Whether the run was cancelled. The process that owns the run must then stop it. */
  readonly isCancelled: boolean
}

export type RunOutcome = 'done' | 'failed' | 'cancelled' | 'missed'

/** An entry of the job history, which describes either an ended run or a series of missed scheduled runs. */
export interface EndedRun extends RunName {
  readonly kind: string
  readonly isDryRun: boolean
  readonly outcome: RunOutcome
  /** The node that last owned the run, or an empty string if the run never had an owner. */
  readonly nodeId: string
  readonly attempt: number
  readonly startedMs: number
  /** The time at which the run ended. If the outcome is `missed`, this is the last missed scheduled time. */
  readonly endedMs: number
  /** A lower bound on the number of missed runs if the outcome is `missed`, and otherwise 1. */
  readonly count: number
  /** A line of text with the result of the run, or the reason why the run did not happen. */
  readonly result: string
}

export interface JobsRecord {
  readonly jobs: readonly JobRecord[]
  readonly runs: readonly OpenRun[]
  /** The ended and missed runs, oldest first. */
  readonly history: readonly EndedRun[]
}

export const NO_JOBS: JobsRecord = { jobs: [], runs: [], history: [] }

export const JOBS_MAX: number = 32
/** The maximum number of unfinished runs. This is twice the maximum number of jobs, to leave room for manual runs. */
export const RUNS_MAX: number = 64
export const HISTORY_MAX: number = 64
export const JOB_NAME_MAX: number = 64
export const SPEC_LENGTH_MAX: number = 2048
export const RESULT_LENGTH_MAX: number = 512
/** The maximum number of attempts of one run. A run that has lost this many owners counts as failed. */
export const ATTEMPTS_MAX: number = 5

export function isSameRun(a: RunName, b: RunName): boolean {
  return a.job === b.job && a.atMs === b.atMs && a.isManual === b.isManual
}
