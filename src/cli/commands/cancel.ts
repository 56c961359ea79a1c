/**
 * `ringcache cluster cancel`: undoes the last change of the hash ring, such as a node joining. The change is undone
 * even if its rebalance has already finished, which may surprise the user. In that case, the command first asks for
 * confirmation or prints a warning.
 */

import { toCacheError } from '../../kernel/errors.ts'
import type { AdminApi } from '../../wire/services/admin.ts'
import type { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { canAsk, confirm } from '../terminal/confirmation.ts'
import { print, progressText, report } from '../terminal/output.ts'

const UNDO =
  'undo the last change of the nodes, although no rebalance is seen to run for it. If that change was a join, the node that joined is drained'

export function cancelCommand(): Command {
  return new ClusterCommand('cancel')
    .description(
      'Cancel the rebalance. Data moves back to where it was before the last change of the nodes. If that rebalance has ended, this may drain the node that joined last, so the command asks in a terminal, and warns elsewhere.',
    )
    .option('--yes', 'do not ask for confirmation')
    .adminAction(async (api, options: SharedOptions & { readonly yes?: boolean }) => {
      const isOver = await mayBeOver(api)
      if (isOver && canAsk()) await confirm(UNDO, options.yes === true)
      else if (isOver) report(`warning: this will ${UNDO}`)
      const reply = await api.rebalance({ action: 'CANCEL', includeDrained: false })
      print(options, reply, () => progressText(reply.progress))
      for (const { nodeId, copies, copiesWanted } of reply.loads)
        if (copies > 0 && copiesWanted === 0)
          report(
            `${nodeId} is being drained; \`ringcache node drain ${nodeId} --undo\` gives it its share again`,
          )
    })
}

export async function mayBeOver(api: AdminApi): Promise<boolean> {
  try {
    const { progress, changeRunning } = await api.rebalance({ action: 'SHOW', includeDrained: false })
    // Return false if no data has ever moved. The node then refuses the cancellation anyway, so the user needs no
    // warning.
    return changeRunning !== true && progress.copiesTotal > 0
  } catch (error) {
    // If the caller may not query the rebalance, assume that the rebalance may have finished, and continue. Querying
    // needs the permission `monitor`, but cancelling needs only `admin`.
    if (toCacheError(error).code === 'PERMISSION_DENIED') return true
    throw error
  }
}
