/** Turns the recent failures in the nodes' event logs into problems for the top of the dashboard. */

import { EVENT_KINDS } from '../../observability/event-kinds.ts'
import type { EventLog, NodeEvent } from '../../observability/event-log.ts'
import type { Problem } from '../../wire/services/dashboard.ts'

/** The recent failures of one node. The backup times let `openProblems` hide a failure after a later success. */
export interface Failures {
  readonly problems: readonly (Problem & { readonly backupFailedMs?: number })[]
  readonly backupCreatedMs?: number
}

/** Event kinds, or prefixes of kinds. The newest event of each is shown as a problem, unless its severity is `info`. */
const FAILURE_KINDS = [
  'snapshot',
  'backup.failed',
  'backup.damaged',
  'job',
  'certificate',
  'audit',
  'webhook',
  'cluster.reset',
  'replicas.differed',
  'node.disbelieved',
]
const SHOW_FAILURE_MS = 15 * 60_000

export function failuresIn(log: EventLog, nowMs: number): Failures {
  const newestEventOf = (kind: string): NodeEvent | undefined =>
    log
      .list({ sinceMs: nowMs - SHOW_FAILURE_MS, kinds: [kind] })
      .toSorted((a, b) => a.lastMs - b.lastMs)
      .at(-1)
  const failures = FAILURE_KINDS.flatMap((kind) => newestEventOf(kind) ?? []).filter(
    ({ severity }) => severity !== 'info',
  )
  return { problems: failures.map(problemOf), backupCreatedMs: newestEventOf('backup.created')?.lastMs ?? 0 }
}

/** The problems of all nodes, except backup failures after which a backup has succeeded. */
export function openProblems(nodes: readonly Failures[]): Problem[] {
  const lastBackupMs = Math.max(...nodes.map(({ backupCreatedMs = 0 }) => backupCreatedMs))
  return nodes
    .flatMap(({ problems }) => problems)
    .filter(({ backupFailedMs }) => backupFailedMs === undefined || backupFailedMs > lastBackupMs)
}

function problemOf({
  kind,
  cause,
  nodeId,
  message,
  details,
  lastMs,
}: NodeEvent): Failures['problems'][number] {
  const advice = EVENT_KINDS[kind].advice.replace(/`|: see \[.*/g, '')
  return {
    severity: kind === 'snapshot.unfinished' ? 'info' : 'warning',
    title: `${cause === undefined ? nodeId : 'The cluster'} reports ${kind}`,
    advice: `${message}. What to do: ${advice}.`,
    commands: ['ringcache cluster events'],
    ...(kind === 'backup.failed' && details['action'] === 'create' && { backupFailedMs: lastMs }),
  }
}
