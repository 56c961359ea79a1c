/** The cluster's jobs: their schedules, runs and results. */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type {
  AdminApi,
  EndedRunMessage,
  JobDefinitionMessage,
  JobMessage,
  ListJobsReply,
  OpenRunMessage,
} from '../wire/services/admin.ts'
import { checkOptions, checkOptionTypes } from './arguments.ts'
import type { AdminLink, WaitOptions } from './link.ts'
import { WaitMonitor } from './patience.ts'

export interface ScheduleChanges {
  /** A cron expression, such as `'0 3 * * *'`, or `'never'`. */
  readonly schedule?: string | undefined
  /** The time zone of the schedule, such as `'Europe/Berlin'`. */
  readonly timeZone?: string | undefined
}

export interface DryRunOptions {
  /** If true, the call only reports what would change. */
  readonly dryRun?: boolean | undefined
}

const POLL_MS = 500
const FIELDS = ['name', 'kind', 'schedule', 'timeZone', 'timeLimitMs', 'startWithinMs', 'spec'] as const

export class AdminJobs {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** Returns the jobs, and the runs that are in progress. */
  list(): Promise<ListJobsReply> {
    return this.#link.nodes.any().listJobs({})
  }

  /** Returns the latest finished and missed runs, oldest first. Without `name`, all jobs are included. */
  async history(name = ''): Promise<readonly EndedRunMessage[]> {
    return (await this.#link.nodes.any().jobHistory({ name })).runs
  }

  /** Changes a job's schedule for the whole cluster. Omitted settings keep their values. */
  async schedule(name: string, changes: ScheduleChanges): Promise<JobMessage> {
    if (typeof changes !== 'object' || changes === null)
      throw invalidArgument("jobs.schedule needs options, such as { schedule: '0 3 * * *' }")
    checkOptions(changes, ['schedule', 'timeZone'], 'jobs.schedule')
    const api = this.#link.nodes.any()
    const { definition } = await find(api, name)
    const { schedule = definition.schedule, timeZone = definition.timeZone } = changes
    const wanted = { ...definition, schedule: schedule === 'never' ? '' : schedule, timeZone }
    if (!isSame(wanted, definition)) await api.setJob({ definition: wanted })
    return find(api, name)
  }

  /** Starts a run of the job `name`, and returns the timestamp that identifies this run in the job history. */
  start(name: string, options: DryRunOptions = {}): Promise<number> {
    return start(this.#link.nodes.any(), name, options)
  }

  /**
   * Runs a job now and waits for its result.
   * @throws CacheError INCOMPLETE if the run fails or is cancelled. `report` of the error is the ended run.
   */
  async run(
    name: string,
    options: DryRunOptions & Omit<WaitOptions<OpenRunMessage>, 'wait'> = {},
  ): Promise<EndedRunMessage> {
    checkOptionTypes(options, 'jobs.run')
    const { signal, onProgress, ...startOptions } = options
    const api = this.#link.nodes.any()
    const atMs = await start(api, name, startOptions)
    // The loop below needs no deadline, because the job has its own time limit.
    const patience = new WaitMonitor(this.#link, signal)
    for (;;) {
      // Read the runs in progress first, and the job history second. In the opposite order, a run that ends between the
      // two calls would be missed.
      const open = (await patience.ask(() => api.listJobs({}))).runs.find((run) => run.job === name)
      const { runs } = await patience.ask(() => api.jobHistory({ name }))
      const ended = runs.find((run) => run.manual && run.atMs === atMs)
      if (ended?.outcome === 'done') return ended
      if (ended !== undefined)
        throw new CacheError(
          'INCOMPLETE',
          `the job ${name} ended as ${ended.outcome} (${ended.result}): remove the cause, and run the job again`,
          { node: ended.nodeId, report: ended },
        )
      if (open === undefined)
        throw new CacheError('UNAVAILABLE', `the result of that run of ${name} is no longer available`)
      onProgress?.(open, [])
      await sleep(this.#link.scheduler, POLL_MS, signal)
    }
  }

  /** Cancels the current run. */
  async cancel(name: string): Promise<void> {
    await this.#link.nodes.any().cancelJob({ name })
  }

  /** Replaces all jobs of the cluster, and returns the names of the jobs that were set or dropped. */
  async apply(
    wanted: readonly JobDefinitionMessage[],
    options: DryRunOptions = {},
  ): Promise<{ set: string[]; dropped: string[] }> {
    checkOptions(options, ['dryRun'], 'jobs.apply')
    const isList: boolean = Array.isArray(wanted)
    if (!isList || wanted.some((job) => typeof job?.name !== 'string'))
      throw invalidArgument('jobs.apply needs an array of jobs, each with a name')
    for (const job of wanted) refuseUnknown(job, FIELDS, 'a job of jobs.apply')
    const api = this.#link.nodes.any()
    const known = (await api.listJobs({})).jobs.map(({ definition }) => definition)
    const changed = wanted.filter((job) => !known.some((one) => isSame(one, job)))
    const dropped = known.filter(({ name }) => !wanted.some((job) => job.name === name))
    if (!options.dryRun) {
      for (const definition of changed) await api.setJob({ definition })
      for (const { name } of dropped) await api.dropJob({ name })
    }
    return { set: changed.map(({ name }) => name), dropped: dropped.map(({ name }) => name) }
  }

  /** Removes a job. The cluster creates it again if it is in the configuration file. */
  async drop(name: string): Promise<void> {
    await this.#link.nodes.any().dropJob({ name })
  }
}

async function start(api: AdminApi, name: string, options: DryRunOptions): Promise<number> {
  checkOptions(options, ['dryRun'], 'a run of a job')
  return (await api.runJob({ name, dryRun: options.dryRun ?? false })).atMs
}

async function find(api: AdminApi, name: string): Promise<JobMessage> {
  const { jobs } = await api.listJobs({})
  const job = jobs.find(({ definition }) => definition.name === name)
  if (job !== undefined) return job
  const known = jobs.map(({ definition }) => definition.name).join(', ')
  throw invalidArgument(
    `there is no job ${String(name)}; ${known === '' ? 'define jobs in the `maintenance` or `backup` section of cluster.yaml' : `use one of ${known}`}`,
  )
}

function isSame(a: JobDefinitionMessage, b: JobDefinitionMessage): boolean {
  return FIELDS.every((field) => a[field] === b[field])
}
