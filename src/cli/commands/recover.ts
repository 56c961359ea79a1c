/** `ringcache cluster recover`: restores service after the loss of replicas or of a majority of the voters. */

import { invalidArgument } from '../../kernel/errors.ts'
import type { ForceRecoveryReply } from '../../wire/services/admin.ts'
import type { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { print, report } from '../terminal/output.ts'
import { namedValues } from '../terminal/table.ts'

interface RecoverOptions extends SharedOptions {
  readonly acceptLoss?: boolean
  readonly force?: boolean
  readonly dryRun?: boolean
}

export function recoverCommand(): Command {
  return new ClusterCommand('recover')
    .description(
      'Recover partitions that lost too many replicas, or with --force a cluster that lost the majority of its voters. It continues from the remaining data, so writes may be lost.',
    )
    .example('--accept-loss', '--force --dry-run', '--force --accept-loss')
    .option('--accept-loss', 'confirm that writes held only by the lost replicas are lost')
    .option('--force', 'continue with the nodes that answer, and shut out the others for good')
    .option('--dry-run', 'with --force: show what would be kept and lost, and change nothing')
    .clientAction(async (admin, options: RecoverOptions) => {
      const { acceptLoss, force, dryRun = false } = options
      if (dryRun && !force)
        throw invalidArgument('--dry-run needs --force; `ringcache cluster check` shows lost partitions')
      if (!dryRun && !acceptLoss)
        throw invalidArgument(
          'writes that only the lost replicas held will be lost: confirm that with --accept-loss',
        )
      if (force) {
        const reply = await admin.forceRecovery(dryRun ? { dryRun } : { acceptLoss: true })
        print(options, reply, () => `${planText(reply)}\n\n${dryRun ? beforeText(reply) : RECOVERED_TEXT}`)
        report(SECOND_CLUSTER)
        return
      }
      const reply = await admin.recover({ acceptLoss: true })
      print(options, reply, () =>
        reply.partitions === 0
          ? 'no partition needs a recovery'
          : `${reply.partitions} partitions restart from the remaining data`,
      )
    })
}

const SECOND_CLUSTER =
  'Warning: the cluster.yaml of each replacement must list a survivor. If you replace all founders and their file lists only each other, they form a second cluster, and both accept writes.'

const RECOVERED_TEXT =
  'The cluster is recovered, and serves within seconds. Start the lost nodes with empty data directories, and run `ringcache cluster safe --wait`.'

function beforeText({ lost }: ForceRecoveryReply): string {
  const stopped = lost.length === 0 ? '' : ` Make sure that these nodes are stopped: ${lost.join(', ')}.`
  return `Nothing was changed.${stopped} To recover, run \`ringcache cluster recover --force --accept-loss\`.`
}

function planText({ survivors, lost, fromMemory, fromSnapshots, empty }: ForceRecoveryReply): string {
  const of = (count: number): string => `${count} of ${fromMemory + fromSnapshots + empty} partitions`
  const rows: readonly (readonly [shown: boolean, name: string, value: string])[] = [
    [true, 'survivors', survivors.join(', ')],
    [lost.length > 0, 'shut out', lost.join(', ')],
    [fromMemory > 0, 'kept', `${of(fromMemory)}, without the writes that had not reached a survivor`],
    [fromSnapshots > 0, 'from snapshots', `${of(fromSnapshots)}, without the writes since then`],
    [empty > 0, 'lost', `${of(empty)}, of which no survivor has a copy`],
    [true, 'emptied', 'all regions without keepAfterLoss, except for their pending writes to a database'],
    [
      true,
      'may be undone',
      'deletions in regions with keepAfterLoss, and changes of regions and rules that no survivor saw',
    ],
  ]
  return namedValues(rows.filter(([shown]) => shown).map(([, name, value]) => [name, value] as const))
}
