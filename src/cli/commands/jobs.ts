/** `ringcache jobs`: the cluster's scheduled jobs and their results. */

import { loadClusterConfig } from '../../config/load.ts'
import { reportOf } from '../../kernel/errors.ts'
import type { EndedRunMessage, JobMessage, ListJobsReply, OpenRunMessage } from '../../wire/services/admin.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions, withAdmin } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, print, timeText } from '../terminal/output.ts'
import { progressReporter } from '../terminal/progress.ts'
import { table } from '../terminal/table.ts'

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
    .clientAction(async (admin, options) => {
      const reply = await admin.jobs.list()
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
    .clientAction(async (admin, options: RunOptions, name: string) => {
      const { dryRun } = options
      if (!options.wait) {
        const atMs = await admin.jobs.start(name, { dryRun })
        print(options, { name, atMs }, () => `${name} is running; \`ringcache jobs list\` shows its progress`)
        return
      }
      const onProgress = progressReporter(
        options,
        (open: OpenRunMessage) => `${name} on ${open.nodeId}: ${progressOf(open)}`,
      )
      const ended = await reportOf(admin.jobs.run(name, { dryRun, onProgress }))
      print(options, ended, () => `${ended.outcome}: ${ended.result}`)
      if (ended.outcome !== 'done') process.exitCode = EXIT.failed
    })
}

function cancelCommand(): Command {
  return new ClusterCommand('cancel')
    .description('Cancel the current run of a job.')
    .example('cleanup')
    .argument('<name>', 'name of the job')
    .clientAction(async (admin, options, name: string) => {
      await admin.jobs.cancel(name)
      print(options, { name, cancelled: true }, () => `${name} is being cancelled`)
    })
}

function historyCommand(): Command {
  return new ClusterCommand('history')
    .description('List the latest finished and missed runs, oldest first.')
    .example('backup')
    .argument('[name]', 'show only this job')
    .clientAction(async (admin, options, name: string | undefined) => {
      const runs = await admin.jobs.history(name)
      print(options, runs, () => (runs.length === 0 ? 'nothing has run yet' : historyTable(runs)))
    })
}

interface ScheduleOptions extends SharedOptions {
  readonly timeZone?: string
  readonly never?: boolean
}

/**
 * @param only the name of the job that the command applies to, or undefined if the user names the job in the first
 * argument
 */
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
  await withAdmin(options, async (admin) => {
    const { never, timeZone } = options
    const job = await admin.jobs.schedule(name, { schedule: never === true ? 'never' : schedule, timeZone })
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
      await withAdmin(options, async (admin) => {
        const answer = await admin.jobs.apply(wanted, { dryRun: options.dryRun })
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
    .clientAction(async (admin, options, name: string) => {
      await admin.jobs.drop(name)
      print(options, { name, dropped: true }, () => `${name} was dropped`)
    })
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
