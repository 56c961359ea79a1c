/** `ringcache cluster`: finds problems, checks whether a node may stop, and controls rebalancing. */

import { Command } from 'commander'
import type { RebalanceAction, RebalanceReply } from '../../wire/admin.ts'
import { pause, type SharedOptions, withCluster, withSharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { print, progressText, report } from '../terminal/output.ts'
import { namedValues, table } from '../terminal/table.ts'
import { clusterEventsCommand } from './events.ts'

const WAIT_MS = 500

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
    .addCommand(rebalanceCommand())
    .addCommand(stepCommand('pause', 'PAUSE', 'Start no new moves until resumed. Repairs continue.'))
    .addCommand(stepCommand('resume', 'RESUME', 'Continue a paused rebalance.'))
    .addCommand(stepCommand('cancel', 'CANCEL', 'Move data back to where it was before the last change.'))
    .addCommand(recoverCommand())
    .addCommand(clusterEventsCommand())
}

function checkCommand(): Command {
  return withSharedOptions(new Command('check'))
    .description('List all problems of the cluster.')
    .action(async (options: SharedOptions) => {
      await withCluster(options, async (api) => {
        const check = await api.clusterCheck({})
        const { findings } = check
        print(options, check, () =>
          findings.length === 0
            ? 'all is well'
            : namedValues(findings.map(({ severity, message }) => [severity.padEnd(8), message] as const)),
        )
        if (findings.some(({ severity }) => severity !== 'info')) process.exitCode = EXIT.unsafe
      })
    })
}

function safeCommand(): Command {
  return withSharedOptions(new Command('safe'))
    .description('Exit with 0 only if any one node can stop now without data loss or an outage.')
    .option('-w, --wait', 'wait until that is the case')
    .action(async (options: SafeOptions) => {
      await withCluster(options, async (api) => {
        let answer = await api.clusterSafe({})
        while (!answer.safe && options.wait === true) {
          await pause(WAIT_MS)
          answer = await api.clusterSafe({})
        }
        print(options, answer, () => (answer.safe ? 'safe' : `not safe:\n${answer.reasons.join('\n')}`))
        if (!answer.safe) process.exitCode = EXIT.unsafe
      })
    })
}

function rebalanceCommand(): Command {
  return withSharedOptions(new Command('rebalance'))
    .description('Rebalance the data, or show the progress.')
    .option('--dry-run', 'only show what would move')
    .option('--include-drained', 'also give data to nodes that were drained, or whose join was cancelled')
    .option('-w, --wait', 'wait until nothing is left to move')
    .action(async (options: RebalanceOptions) => {
      await withCluster(options, async (api) => {
        const includeDrained = options.includeDrained === true
        const action = options.dryRun === true ? 'DRY_RUN' : 'START'
        let reply = await api.rebalance({ action, includeDrained })
        while (options.wait === true && action === 'START' && isRunning(reply)) {
          if (options.output === 'text') report(progressText(reply.progress))
          await pause(2 * WAIT_MS)
          reply = await api.rebalance({ action: 'SHOW', includeDrained: false })
        }
        print(options, reply, () => {
          const first =
            action === 'DRY_RUN'
              ? `would copy ${reply.copiesToMove} partitions`
              : progressText(reply.progress)
          return `${first}\n\n${loadTable(reply)}`
        })
      })
    })
}

function stepCommand(name: string, action: RebalanceAction, description: string): Command {
  return withSharedOptions(new Command(name))
    .description(description)
    .action(async (options: SharedOptions) => {
      await withCluster(options, async (api) => {
        const reply = await api.rebalance({ action, includeDrained: false })
        print(options, reply, () => progressText(reply.progress))
      })
    })
}

function recoverCommand(): Command {
  return withSharedOptions(new Command('recover'))
    .description('Restart partitions that lost too many replicas from the remaining data. Loses writes.')
    .requiredOption('--accept-loss', 'confirm that writes held only by the lost replicas are lost')
    .action(async (options: SharedOptions) => {
      await withCluster(options, async (api) => {
        const reply = await api.recover({})
        print(options, reply, () => `${reply.partitions} partitions restart from the remaining data`)
      })
    })
}

function isRunning({ progress }: RebalanceReply): boolean {
  return (
    progress.copiesLeft + progress.handoversLeft + progress.removalsLeft > 0 && progress.state !== 'paused'
  )
}

function loadTable({ loads }: RebalanceReply): string {
  return table(
    ['NODE', 'COPIES', 'WANTED', 'PRIMARIES', 'WANTED'],
    loads.map((load) => [load.nodeId, load.copies, load.copiesWanted, load.primaries, load.primariesWanted]),
  )
}
