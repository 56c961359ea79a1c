/** Gathers the jobs and the stored backups for the dashboard. Listing the backups needs the permission `admin`. */

import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { May } from '../../security/access.ts'
import type { CalledAdmin, Caller } from '../../security/audited-admin.ts'
import type { Backups } from '../../wire/services/dashboard.ts'
import type { NodeContext } from '../node-context.ts'

const ROWS_MAX = 30
const POLL_MS = 50
const POLLS_MAX = 200
const LIST_REQUEST = {
  action: 'LIST',
  name: '',
  place: '',
  bytesPerSecond: 0,
  regions: [],
  prefix: '',
  mode: '',
} as const

export async function backupsOf(node: NodeContext, admin: CalledAdmin, caller: Caller): Promise<Backups> {
  const [{ jobs }, { runs }, stored] = await Promise.all([
    admin.listJobs({}, caller),
    admin.jobHistory({ name: '' }, caller),
    storedBackups(node, admin, caller).catch((error: unknown) => toCacheError(error).message),
  ])
  return { jobs, runs: runs.toSorted((a, b) => b.endedMs - a.endedMs).slice(0, ROWS_MAX), stored }
}

/** Returns the stored backups, or a message for the page that says why they cannot be listed. */
async function storedBackups(
  node: NodeContext,
  admin: CalledAdmin,
  caller: Caller,
): Promise<Backups['stored']> {
  // Check the permission first, so that each refresh of the page does not add a refusal to the audit log.
  const access = node.dataPlane?.access.of(caller.identity)
  if (access !== undefined && (access.cluster & May.admin) === 0)
    return 'The list of backups needs the permission admin.'
  let run = await admin.startBackupRun(
    { ...LIST_REQUEST, resume: false, dryRun: false, skipDamaged: false },
    caller,
  )
  for (let polls = 1; run.state === 'running'; polls++) {
    await sleep(node.ports.scheduler, POLL_MS)
    run = await admin.getBackupRun({ runId: run.runId, cancel: polls === POLLS_MAX }, caller)
    if (polls === POLLS_MAX) return 'The location of the backups does not answer.'
  }
  if (run.code === 'CONFIGURATION' && run.message.startsWith('no backup location'))
    return 'There are no backups. Set backup.storage in cluster.yaml.'
  return run.state === 'done' ? JSON.parse(run.result).slice(0, ROWS_MAX) : run.message
}
