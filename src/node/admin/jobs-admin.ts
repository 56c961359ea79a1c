/** Serves the job calls of the admin API, on any node. */

import { parseSchedule } from '../../jobs/schedule.ts'
import type { Clock } from '../../kernel/clock.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../../kernel/ids.ts'
import * as is from '../../kernel/shapes.ts'
import { parseJson } from '../../kernel/shapes.ts'
import type { EndedRun, JobRecord, OpenRun } from '../../topology/jobs.ts'
import type * as api from '../../wire/services/admin.ts'
import type { NodeJobs } from '../jobs/node-jobs.ts'

const TIME_LIMIT_MAX_MS = 7 * 86_400_000

export class JobsAdmin implements Partial<api.AdminApi> {
  readonly #jobs: NodeJobs
  readonly #clock: Clock
  /** The next runs are kept, because clients poll the list, and evaluating a schedule can take milliseconds. */
  readonly #nextRuns = new WeakMap<
    JobRecord,
    { readonly fromMs: number; readonly nextMs: number | undefined }
  >()

  constructor(jobs: NodeJobs, clock: Clock) {
    this.#jobs = jobs
    this.#clock = clock
  }

  async listJobs(): Promise<api.ListJobsReply> {
    const { jobs, runs } = this.#jobs.record
    const nowMs = this.#clock.wallMs()
    return {
      jobs: jobs.map((job) => jobView(job, this.#nextRunMs(job, nowMs))),
      runs: await Promise.all(runs.map((run) => this.#runView(run))),
    }
  }

  async runJob({ name, dryRun }: api.RunJobRequest): Promise<api.RunJobReply> {
    const { atMs } = await this.#jobs.run({ job: name, isDryRun: dryRun })
    return { atMs }
  }

  async cancelJob({ name }: api.CancelJobRequest): Promise<api.Nothing> {
    await this.#jobs.cancel(name)
    return {}
  }

  async jobHistory({ name }: api.JobHistoryRequest): Promise<api.JobHistoryReply> {
    const { history } = this.#jobs.record
    return { runs: history.filter(({ job }) => name === '' || job === name).map(endedRunView) }
  }

  async setJob({ definition }: api.SetJobRequest): Promise<api.Nothing> {
    if (definition === null || !isName(definition.name))
      throw invalidArgument(`a job name must have ${NAME_ALLOWED}`)
    const { name, kind, schedule, timeZone, timeLimitMs, startWithinMs, spec } = definition
    if (schedule !== '') parseSchedule(schedule, timeZone)
    if (!(timeLimitMs >= 1000 && timeLimitMs <= TIME_LIMIT_MAX_MS))
      throw invalidArgument(`the time limit of ${name} is ${timeLimitMs} ms; use 1s to 7d`)
    if (!parseJson(spec, is.object)) throw invalidArgument(`the settings of ${name} are not a JSON object`)
    await this.#jobs.define({ name, kind, schedule, timeZone, timeLimitMs, startWithinMs, spec })
    return {}
  }

  async dropJob({ name }: api.DropJobRequest): Promise<api.Nothing> {
    await this.#jobs.drop(name)
    return {}
  }

  #nextRunMs(job: JobRecord, nowMs: number): number | undefined {
    let known = this.#nextRuns.get(job)
    if (known?.nextMs === undefined || nowMs < known.fromMs || nowMs >= known.nextMs) {
      known = { fromMs: nowMs, nextMs: nextRunMsOf(job, nowMs) }
      this.#nextRuns.set(job, known)
    }
    return known.nextMs
  }

  async #runView(run: OpenRun): Promise<api.OpenRunMessage> {
    const { job, kind, atMs, isManual, isDryRun, owner, attempt, startedMs, isCancelled } = run
    const progress = await this.#jobs.progressOf(run)
    const runFields = { job, kind, atMs, manual: isManual, dryRun: isDryRun }
    const view = { ...runFields, nodeId: owner.nodeId, attempt, startedMs, cancelled: isCancelled }
    return progress === undefined ? view : { ...view, progress }
  }
}

function jobView(job: JobRecord, nextMs: number | undefined): api.JobMessage {
  const { name, kind, schedule, timeZone, timeLimitMs, startWithinMs, spec } = job
  const definition = { name, kind, schedule, timeZone, timeLimitMs, startWithinMs, spec }
  const counts = { done: job.doneCount, failed: job.failedCount, missed: job.missedCount }
  return nextMs === undefined ? { definition, ...counts } : { definition, nextMs, ...counts }
}

function nextRunMsOf({ schedule, timeZone, accountedMs }: JobRecord, nowMs: number): number | undefined {
  if (schedule === '') return undefined
  try {
    return parseSchedule(schedule, timeZone).next(Math.max(nowMs, accountedMs))
  } catch {
    // A node of another release wrote a schedule that this release cannot parse. The job driver logs that.
    return undefined
  }
}

function endedRunView(run: EndedRun): api.EndedRunMessage {
  const { isManual, isDryRun, ...rest } = run
  return { ...rest, manual: isManual, dryRun: isDryRun }
}
