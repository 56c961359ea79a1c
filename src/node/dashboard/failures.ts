/** Turns the recent failures in the nodes' event logs into problems for the top of the page. */

import { EVENT_KINDS } from '../../observability/event-kinds.ts'
import type { EventLog, NodeEvent } from '../../observability/event-log.ts'
import type { Problem } from '../../wire/dashboard.ts'

/** The recent failures of one node. The times show whether any node has made a good backup after a failed one. */
export interface Failures {
  readonly problems: readonly (Problem & { readonly backupFailedMs?: number })[]
  readonly backupCreatedMs?: number
}

/** Failures of these kinds are problems for some time, unless a later event of the kind reports the recovery. */
const FAILURES = [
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
const FAILURE_MS = 15 * 60_000

export function failuresIn(log: EventLog, nowMs: number): Failures {
  const newest = (kind: string): NodeEvent | undefined =>
    log
      .list({ sinceMs: nowMs - FAILURE_MS, kinds: [kind] })
      .toSorted((a, b) => a.lastMs - b.lastMs)
      .at(-1)
  const failures = FAILURES.flatMap((kind) => newest(kind) ?? []).filter(
    ({ severity }) => severity !== 'info',
  )
  return { problems: failures.map(problemOf), backupCreatedMs: newest('backup.created')?.lastMs ?? 0 }
}

/** The problems of all nodes, except backup failures after which a backup has succeeded. */
export function openProblems(nodes: readonly Failures[]): Problem[] {
  const createdMs = Math.max(...nodes.map(({ backupCreatedMs = 0 }) => backupCreatedMs))
  return nodes
    .flatMap(({ problems }) => problems)
    .filter(({ backupFailedMs }) => backupFailedMs === undefined || backupFailedMs > createdMs)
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
