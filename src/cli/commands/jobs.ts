/** `ringcache jobs`: the cluster's scheduled jobs and their results. */

import { loadClusterConfig } from '../../config/load.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { AdminApi } from '../../wire/admin.ts'
import type {
  EndedRunMessage,
  JobDefinitionMessage,
  JobMessage,
  ListJobsReply,
  OpenRunMessage,
} from '../../wire/admin-jobs.ts'
import { Command } from '../command.ts'
import { ClusterCommand, pause, type SharedOptions, withCluster } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, print, report, timeText } from '../terminal/output.ts'
import { table } from '../terminal/table.ts'

const WAIT_MS = 500

interface RunOptions extends SharedOptions {
  readonly dryRun?: boolean
  readonly wait: boolean
}

interface ApplyOptions extends SharedOptions {
  readonly dryRun?: boolean
}

export function jobsCommand(): Command {
  return new Command('jobs')
    .description('Manage scheduled jobs.')
    .addCommand(listCommand())
    .addCommand(runCommand())
    .addCommand(cancelCommand())
    .addCommand(historyCommand())
    .addCommand(scheduleCommand('schedule', undefined))
    .addCommand(applyCommand())
    .addCommand(dropCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list')
    .description('List the jobs and the current runs.')
    .adminAction(async (api, options) => {
      const reply = await api.listJobs({})
      print(options, reply, () => listText(reply))
    })
}

function runCommand(): Command {
  return new ClusterCommand('run')
    .description('Run a job now and wait for its result.')
    .example('cleanup --dry-run')
    .argument('<name>', 'name of the job')
    .option('--dry-run', 'show what would change without changing it')
    .option('--no-wait', 'start the job without waiting for its result')
    .adminAction(async (api, options: RunOptions, name: string) => {
      const { atMs } = await api.runJob({ name, dryRun: options.dryRun === true })
      if (!options.wait) {
        print(options, { name, atMs }, () => `${name} is running; \`ringcache jobs list\` shows its progress`)
        return
      }
      const ended = await untilEnd(api, name, atMs, options)
      print(options, ended, () => `${ended.outcome}: ${ended.result}`)
      if (ended.outcome !== 'done') process.exitCode = EXIT.failed
    })
}

function cancelCommand(): Command {
  return new ClusterCommand('cancel')
    .description('Cancel the current run of a job.')
    .example('cleanup')
    .argument('<name>', 'name of the job')
    .adminAction(async (api, options, name: string) => {
      await api.cancelJob({ name })
      print(options, { name, cancelled: true }, () => `${name} is being cancelled`)
    })
}

function historyCommand(): Command {
  return new ClusterCommand('history')
    .description('List the latest finished and missed runs, oldest first.')
    .example('backup')
    .argument('[name]', 'show only this job')
    .adminAction(async (api, options, name: string | undefined) => {
      const { runs } = await api.jobHistory({ name: name ?? '' })
      print(options, runs, () => (runs.length === 0 ? 'nothing has run yet' : historyTable(runs)))
    })
}

interface ScheduleOptions extends SharedOptions {
  readonly timeZone?: string
  readonly never?: boolean
}

/** @param only the name of the job; undefined: the first argument names it */
export function scheduleCommand(command: string, only: string | undefined): Command {
  const base = new ClusterCommand(command)
    .description(`Show or change the schedule of ${only === undefined ? 'a job' : `the ${only} job`}.`)
    .option('--time-zone <name>', 'time zone of the schedule, such as Europe/Berlin')
    .option('--never', 'remove the schedule, so that the job runs only on request')
  const expression = 'a cron expression in quotes, such as "0 3 * * *"'
  if (only === undefined) {
    return base
      .argument('<name>', 'name of the job')
      .argument('[schedule]', expression)
      .example("cleanup '0 5 * * *'", 'cleanup --never')
      .action((name: string, schedule: string | undefined, options: ScheduleOptions) =>
        showOrSet(name, schedule, options),
      )
  }
  return base
    .argument('[schedule]', expression)
    .example("'0 3 * * *' --time-zone Europe/Berlin")
    .action((schedule: string | undefined, options: ScheduleOptions) => showOrSet(only, schedule, options))
}

async function showOrSet(
  name: string,
  schedule: string | undefined,
  options: ScheduleOptions,
): Promise<void> {
  await withCluster(options, async (api) => {
    const { definition } = await find(api, name)
    const wanted = options.never === true ? '' : (schedule ?? definition.schedule)
    const timeZone = options.timeZone ?? definition.timeZone
    if (wanted !== definition.schedule || timeZone !== definition.timeZone)
      await api.setJob({ definition: { ...definition, schedule: wanted, timeZone } })
    const job = await find(api, name)
    print(options, job, () => jobTable([job]))
  })
}

function applyCommand(): Command {
  return new ClusterCommand('apply')
    .description('Replace the jobs of the cluster with those in the configuration file.')
    .example('--config cluster.yaml --dry-run')
    .option('--dry-run', 'show what would change without changing it')
    .action(async (options: ApplyOptions) => {
      const wanted = (await loadClusterConfig(options.config)).jobs
      await withCluster(options, async (api) => {
        const known = (await api.listJobs({})).jobs.map(({ definition }) => definition)
        const changed = wanted.filter((job) => !known.some((one) => isSame(one, job)))
        const dropped = known.filter(({ name }) => !wanted.some((job) => job.name === name))
        if (options.dryRun !== true) {
          for (const definition of changed) await api.setJob({ definition })
          for (const { name } of dropped) await api.dropJob({ name })
        }
        const answer = { set: changed.map(({ name }) => name), dropped: dropped.map(({ name }) => name) }
        print(options, answer, () => applyText(answer, options.dryRun === true))
      })
    })
}

function dropCommand(): Command {
  return new ClusterCommand('drop')
    .description(
      'Remove a job from the cluster. Remove it from the configuration file first, or the cluster creates it again.',
    )
    .example('cleanup')
    .argument('<name>', 'name of the job')
    .adminAction(async (api, options, name: string) => {
      await api.dropJob({ name })
      print(options, { name, dropped: true }, () => `${name} was dropped`)
    })
}

async function untilEnd(
  api: AdminApi,
  name: string,
  atMs: number,
  options: SharedOptions,
): Promise<EndedRunMessage> {
  let said = ''
  for (;;) {
    const { runs } = await api.jobHistory({ name })
    const ended = runs.find((run) => run.manual && run.atMs === atMs)
    if (ended !== undefined) return ended
    const open = (await api.listJobs({})).runs.find((run) => run.job === name)
    if (open === undefined) {
      const again = (await api.jobHistory({ name })).runs.find((run) => run.manual && run.atMs === atMs)
      if (again !== undefined) return again
      throw new CacheError('UNAVAILABLE', `the result of that run of ${name} is no longer available`)
    }
    const text = progressOf(open)
    if (options.output === 'text' && text !== said) report(`${name} on ${open.nodeId}: ${text}`)
    said = text
    await pause(WAIT_MS)
  }
}

async function find(api: AdminApi, name: string): Promise<JobMessage> {
  const { jobs } = await api.listJobs({})
  const job = jobs.find(({ definition }) => definition.name === name)
  if (job !== undefined) return job
  const known = jobs.map(({ definition }) => definition.name).join(', ')
  throw invalidArgument(
    `there is no job ${name}; ${known === '' ? 'define jobs in the `maintenance` or `backup` section of cluster.yaml' : `use one of ${known}`}`,
  )
}

function isSame(a: JobDefinitionMessage, b: JobDefinitionMessage): boolean {
  const fields = ['name', 'kind', 'schedule', 'timeZone', 'timeLimitMs', 'startWithinMs', 'spec'] as const
  return fields.every((field) => a[field] === b[field])
}

function applyText({ set, dropped }: { set: string[]; dropped: string[] }, isDryRun: boolean): string {
  if (set.length + dropped.length === 0) return 'the jobs of the cluster already match the file'
  const lines = [
    ...(set.length === 0 ? [] : [`${isDryRun ? 'would set' : 'set'} ${set.join(', ')}`]),
    ...(dropped.length === 0 ? [] : [`${isDryRun ? 'would drop' : 'dropped'} ${dropped.join(', ')}`]),
  ]
  return lines.join('\n')
}

function listText({ jobs, runs }: ListJobsReply): string {
  const parts = [jobs.length === 0 ? 'there are no jobs' : jobTable(jobs)]
  if (runs.length > 0) parts.push(runTable(runs))
  return parts.join('\n\n')
}

function jobTable(jobs: readonly JobMessage[]): string {
  return table(
    [
      'JOB',
      'KIND',
      'SCHEDULE',
      { title: 'TIME ZONE', usual: 'UTC' },
      'NEXT',
      'DONE',
      { title: 'FAILED', usual: 0 },
      { title: 'MISSED', usual: 0 },
      { title: 'SETTINGS', usual: undefined },
    ],
    jobs.map(({ definition, nextMs, done, failed, missed }) => [
      definition.name,
      definition.kind,
      definition.schedule === '' ? 'never' : definition.schedule,
      definition.timeZone,
      nextMs === undefined ? '' : timeText(nextMs),
      done,
      failed,
      missed,
      definition.spec,
    ]),
  )
}

function runTable(runs: readonly OpenRunMessage[]): string {
  return table(
    ['RUNS', 'NODE', 'ATTEMPT', 'SINCE', 'PROGRESS'],
    runs.map((run) => [
      run.dryRun ? `${run.job} (dry run)` : run.job,
      run.nodeId,
      run.attempt,
      timeText(run.startedMs),
      run.cancelled ? 'cancelling' : progressOf(run),
    ]),
  )
}

function historyTable(runs: readonly EndedRunMessage[]): string {
  return table(
    ['JOB', 'TIME', 'OUTCOME', 'NODE', 'TOOK', 'RESULT'],
    runs.map((run) => [
      run.job,
      timeText(run.atMs),
      run.dryRun ? `${run.outcome} (dry run)` : run.outcome,
      run.nodeId,
      run.outcome === 'missed' ? '' : durationText(Math.max(0, run.endedMs - run.startedMs)),
      run.outcome === 'missed' ? missedText(run) : run.result,
    ]),
  )
}

function missedText({ count, endedMs, result }: EndedRunMessage): string {
  return count === 1 ? result : `${count} times, until ${timeText(endedMs)}: ${result}`
}

function progressOf({ progress }: OpenRunMessage): string {
  if (progress === undefined || progress === null) return 'started'
  const { done, total, text } = progress
  return total === 0 ? text : `${done} of ${total}, ${text}`
}
