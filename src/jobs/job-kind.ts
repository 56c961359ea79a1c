/**
 * The interface for kinds of jobs. A component registers the kinds that it implements with the node (src/node/jobs),
 * and the topology determines which node runs a job.
 *
 * A run may be taken over from an earlier owner that died. A job must therefore either resume from the work already
 * done, or be safe to repeat.
 */

import type { RunName } from '../topology/jobs.ts'

export interface JobRun extends RunName {
  readonly kind: string
  /**
   * The attempt number, starting at 1. A higher number means that another process started this run but did not finish
   * it.
   */
  readonly attempt: number
}

export interface RunProgress {
  readonly done: number
  /** The total amount of work, or 0 if it is unknown. */
  readonly total: number
  readonly text: string
}

/** The settings of one job, whose meaning depends on the job's kind. */
export type JobSpec = Readonly<Record<string, unknown>>

export interface JobContext {
  readonly run: JobRun
  readonly spec: JobSpec
  /** Whether to change nothing and only report what would change. */
  readonly isDryRun: boolean
  /** Aborts when the run is cancelled, times out or is taken over by another node, and when this node stops. */
  readonly signal: AbortSignal
  /**
   * Verifies that this process still owns the run. Call it before each side effect that must not happen on two nodes.
   * @throws CacheError ABORTED unless this process certainly still owns the run
   */
  check(): void
  report(progress: RunProgress): void
}

export interface JobKind {
  readonly kind: string
  /**
   * Executes one run of a job.
   * @returns a one-line summary of what was done
   * @throws CacheError with a message that says how to fix the problem
   */
  run(context: JobContext): Promise<string>
}
