/** `ringcache cluster`: finds problems, checks whether a node may stop, and controls rebalancing. */

import type { VerifiedReplicas, VerifyProgress } from '../../admin/verify.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { ClusterSafeReply, RebalanceReply } from '../../wire/services/admin.ts'
import { REPAIR_ADVICE } from '../../wire/services/admin-inspection.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, entriesText, percent, print, progressText, report } from '../terminal/output.ts'
import { progressReporter } from '../terminal/progress.ts'
import { namedValues, table } from '../terminal/table.ts'
import { applyCommand } from './apply.ts'
import { cancelCommand } from './cancel.ts'
import { clusterEventsCommand } from './events.ts'
import { recoverCommand } from './recover.ts'

interface SafeOptions extends SharedOptions {
  readonly wait?: boolean
}

interface RebalanceOptions extends SharedOptions {
  readonly dryRun?: boolean
  readonly includeDrained?: boolean
  readonly wait?: boolean
}

export function clusterCommand(): Command {
  return new Command('cluster')
    .description('Check and rebalance the cluster.')
    .addCommand(checkCommand())
    .addCommand(safeCommand())
    .addCommand(verifyCommand())
    .addCommand(applyCommand())
    .addCommand(rebalanceCommand())
    .addCommand(
      stepCommand(
        'pause',
        'Pause the rebalance. No new moves start until you resume it, but repairs continue.',
      ),
    )
    .addCommand(stepCommand('resume', 'Resume a paused rebalance.'))
    .addCommand(cancelCommand())
    .addCommand(recoverCommand())
    .addCommand(clusterEventsCommand())
}

function checkCommand(): Command {
  return new ClusterCommand('check')
    .description(
      'List the problems of the cluster. The command exits with code 4 if it finds a warning or worse.',
    )
    .clientAction(async (admin, options) => {
      const check = await admin.check()
      const { findings } = check
      print(options, check, () =>
        findings.length === 0
          ? 'no problems found'
          : namedValues(findings.map(({ severity, message }) => [severity.padEnd(8), message] as const)),
      )
      if (findings.some(({ severity }) => severity !== 'info')) process.exitCode = EXIT.unsafe
    })
}

function safeCommand(): Command {
  return new ClusterCommand('safe')
    .description(
      'Check whether any one node can stop now. The command exits with code 0 only if that would cause neither data loss nor an outage, and otherwise with code 4. All nodes must be up, every partition must have at least two replicas, all in sync, and the voters must keep a majority without one node. Clusters of one or two nodes are never safe.',
    )
    .example('--wait')
    .option('-w, --wait', 'wait until the cluster is safe, or makes no progress towards that')
    .clientAction(async (admin, options: SafeOptions) => {
      let last: ClusterSafeReply | undefined
      const onProgress = progressReporter(
        options,
        ({ reasons }: ClusterSafeReply) => `waiting until the cluster is safe: ${reasons.join('; ')}`,
      )
      const answer = await admin
        .checkSafe({
          wait: options.wait,
          onProgress: (now, causes) => {
            last = now
            onProgress(now, causes)
          },
        })
        .catch((error: unknown) => {
          const { code, message } = toCacheError(error)
          if (code !== 'TIMEOUT' || last === undefined) throw error
          report(message)
          return last
        })
      print(options, answer, () => (answer.safe ? 'safe' : `not safe:\n${answer.reasons.join('\n')}`))
      if (!answer.safe) process.exitCode = EXIT.unsafe
    })
}

function verifyCommand(): Command {
  return new ClusterCommand('verify')
    .description(
      'Compare all entries among their replicas, values included, while the cluster serves. The command changes nothing, and exits with code 4 if replicas differ.',
    )
    .clientAction(async (admin, options) => {
      const found = await admin.verify({ onProgress: progressReporter(options, verifyProgressText) })
      print(options, found, () => verifiedText(found))
      if (found.differences.length > 0) process.exitCode = EXIT.unsafe
    })
}

function verifyProgressText({ partitionsDone, partitions, entries, etaMs }: VerifyProgress): string {
  const eta = etaMs === undefined ? '' : `, about ${durationText(etaMs)} left`
  return `${percent(partitionsDone, partitions)} done: ${entriesText(entries)} compared${eta}`
}

function verifiedText({ partitions, entries, single, differences }: VerifiedReplicas): string {
  const alone =
    single === 0
      ? ''
      : `\n${single} of ${partitions} partitions have only one replica in sync, and were not compared`
  if (differences.length === 0)
    return `no differences in ${entriesText(entries)} of ${partitions} partitions${alone}`
  const odd = differences.flatMap(({ nodeIds }) => nodeIds)
  const rows = [...new Set(odd)].sort().map((nodeId) => [nodeId, odd.filter((one) => one === nodeId).length])
  const head = `replicas differ in ${differences.length} of ${partitions} partitions${alone}`
  return [head, table(['NODE', 'PARTITIONS THAT DIFFER'], rows), REPAIR_ADVICE].join('\n\n')
}

function rebalanceCommand(): Command {
  return new ClusterCommand('rebalance')
    .description(
      'Move partitions until each node has its share. If a rebalance is running, the command shows its progress. If it is paused, the command ends the pause.',
    )
    .example('--dry-run', '--wait')
    .option('--dry-run', 'show what would move without moving it')
    .option('--include-drained', 'also move data to nodes that were drained or whose join was cancelled')
    .option('-w, --wait', 'wait until the rebalance has finished')
    .clientAction(async (admin, options: RebalanceOptions) => {
      const { dryRun, includeDrained, wait } = options
      const onProgress = progressReporter(options, progressText)
      if ((await admin.rebalance({ dryRun: true })).progress.state === 'paused')
        report(
          dryRun
            ? 'the rebalance is paused; without --dry-run, this command ends the pause'
            : 'ending the pause of the rebalance; `ringcache cluster pause` pauses it again',
        )
      const reply = await admin.rebalance({ dryRun, includeDrained, wait, onProgress })
      print(options, reply, () => {
        const first =
          dryRun === true ? `would copy ${reply.copiesToMove} partitions` : progressText(reply.progress)
        return `${first}\n\n${loadTable(reply)}`
      })
      const { state, copiesLeft, handoversLeft, removalsLeft } = reply.progress
      if (wait && !dryRun && state === 'paused' && copiesLeft + handoversLeft + removalsLeft > 0) {
        report('the rebalance was paused before it finished: run `ringcache cluster resume`')
        process.exitCode = EXIT.failed
      }
    })
}

function stepCommand(name: 'pause' | 'resume', description: string): Command {
  return new ClusterCommand(name).description(description).clientAction(async (admin, options) => {
    const reply = await admin[`${name}Rebalance`]()
    print(options, reply, () => progressText(reply.progress))
  })
}

function loadTable({ loads }: RebalanceReply): string {
  return table(
    ['NODE', 'COPIES', 'WANTED', 'PRIMARIES', 'WANTED'],
    loads.map((load) => [load.nodeId, load.copies, load.copiesWanted, load.primaries, load.primariesWanted]),
  )
}
