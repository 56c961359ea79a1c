/**
 * Lists for each admin call which permission it needs, what the audit log records about it, and whether a client may
 * retry it on another node. Omitting a call of proto/admin.proto causes a compile error.
 */

import { settingsIn } from '../topology/region-settings.ts'
import type { Permission } from '../topology/security-record.ts'
import type { AdminApi } from '../wire/services/admin.ts'

export type AdminRequest<Method extends keyof AdminApi> = Parameters<AdminApi[Method]>[0]
export type AdminAction = keyof typeof ADMIN_ACTIONS

type Details = Readonly<Record<string, unknown>>

export interface Handling {
  readonly needs: Permission
  /** Set for a read-only call, which a client retries on the next node if a node does not answer in time. */
  readonly isQuestion?: true
  /** The audit entry for the call. If this is absent, the call is recorded only when it is refused. */
  readonly recorded?: { readonly action: AdminAction; readonly details?: Details }
}

/** The names of administrative changes in the audit log, each with a description. */
export const ADMIN_ACTIONS = {
  'node.failed-over': 'a node was told to hand over its primaries, or to take them back',
  'node.drained': 'a node was drained, or told to take partitions again',
  'node.decommissioned': 'a node was told to leave the cluster, or to stay',
  'node.removed': 'a node that is gone was deleted from the record of the cluster',
  'cluster.rebalanced': 'a rebalance was started, paused, resumed or cancelled',
  'cluster.recovered':
    'partitions that had lost all their valid copies were released to serve from their remaining copies',
  'cluster.recovery-forced': 'the nodes that were left went on without the majority of the voters',
  'region.created': 'a region was created',
  'region.altered': 'the settings of a region were changed',
  'region.dropped': 'a region was dropped with its entries',
  'group.created': 'a placement group was created',
  'group.altered': 'the replication factor or the nodes of a placement group were changed',
  'backup.created': 'a backup of the cluster was started',
  'backup.restored': 'a restore of a backup was started',
  'backup.deleted': 'the deletion of a backup was started',
  'backup.cancelled': 'an action on a backup was cancelled',
  'job.run': 'a job was started by an operator',
  'job.cancelled': 'the run of a job was cancelled',
  'job.set': 'a job was defined or changed',
  'job.dropped': 'a job was removed',
  'alert.set': 'an alert was defined or changed',
  'alert.removed': 'an alert was removed',
  'access.changed': 'the access rules were changed',
  'access.recorded': 'the record of applied rules was read or replaced',
  'credential.revoked': 'a credential was revoked, or a revocation was taken back',
} as const

const LOOK: Handling = { needs: 'monitor' }
const QUESTION: Handling = { needs: 'monitor', isQuestion: true }
const ADMIN_LOOK: Handling = { needs: 'admin' }
const ADMIN_QUESTION: Handling = { needs: 'admin', isQuestion: true }

const CALLS: { readonly [Method in keyof AdminApi]: (request: AdminRequest<Method>) => Handling } = {
  status: () => QUESTION,
  clusterCheck: () => QUESTION,
  clusterSafe: () => QUESTION,
  verifyReplicas: () => QUESTION,
  rebalance: ({ action, includeDrained }) => {
    if (action === 'SHOW') return QUESTION
    return action === 'DRY_RUN' ? LOOK : change('cluster.rebalanced', { action, includeDrained })
  },
  recover: () => change('cluster.recovered'),
  forceRecovery: ({ dryRun }) => (dryRun ? LOOK : change('cluster.recovery-forced')),

  listNodes: () => QUESTION,
  getNode: () => QUESTION,
  drainNode: ({ nodeId, undo, force }) => change('node.drained', { nodeId, undo, force }),
  decommissionNode: ({ nodeId, undo, force }) => change('node.decommissioned', { nodeId, undo, force }),
  removeNode: ({ nodeId }) => change('node.removed', { nodeId }),
  failoverNode: ({ action, from, to }) =>
    action === 'SHOW' ? QUESTION : change('node.failed-over', { from, to, undo: action === 'UNDO' }),

  listRegions: () => QUESTION,
  createRegion: ({ name, group, settings }) =>
    change('region.created', { region: name, group, settings: settings && settingsIn(settings) }),
  alterRegion: ({ name, settings }) =>
    change('region.altered', { region: name, settings: settings && settingsIn(settings) }),
  dropRegion: ({ name }) => change('region.dropped', { region: name }),

  listGroups: () => QUESTION,
  createGroup: ({ name, factor, partitions, nodes }) =>
    change('group.created', { group: name, factor, partitions, nodes }),
  alterGroup: ({ name, factor, nodes, allNodes }) =>
    change('group.altered', { group: name, factor, nodes, allNodes }),

  listSites: () => QUESTION,
  changeSites: ({ region, sites }) =>
    change('region.altered', {
      region,
      sites: sites?.members.map(({ name }) => name),
      mode: sites?.mode,
      source: sites?.source,
    }),
  renumberRegion: ({ region, regionId }) => change('region.dropped', { region, replacedBy: regionId }),

  // Even read-only backup actions need `admin`, because the caller names a backup location that the nodes then open.
  startBackupRun: ({ action, name, place, regions, prefix, mode, dryRun }) => {
    if (action === 'SHOW') return ADMIN_QUESTION
    if (action === 'CREATE') return change('backup.created', { backup: name, place })
    if (action === 'DELETE') return change('backup.deleted', { backup: name, place })
    if (action !== 'RESTORE' || dryRun) return ADMIN_LOOK
    return change('backup.restored', { backup: name, place, regions, prefix, mode })
  },
  getBackupRun: ({ runId, cancel }) => (cancel ? change('backup.cancelled', { runId }) : LOOK),
  // This call gets no audit entry, because it belongs to a backup whose start was already recorded.
  writeParts: () => ({ needs: 'admin' }),

  listHotKeys: () => QUESTION,
  listBigKeys: () => QUESTION,
  listSlowCalls: () => QUESTION,
  listClients: () => QUESTION,
  listHitCurves: () => QUESTION,

  listJobs: () => QUESTION,
  runJob: ({ name, dryRun }) => (dryRun ? ADMIN_LOOK : change('job.run', { job: name })),
  cancelJob: ({ name }) => change('job.cancelled', { job: name }),
  jobHistory: () => QUESTION,
  setJob: ({ definition }) => change('job.set', { ...definition }),
  dropJob: ({ name }) => change('job.dropped', { job: name }),

  listEvents: () => QUESTION,
  getMetrics: () => LOOK,
  listAlerts: () => QUESTION,
  setAlert: (rule) => change('alert.set', { ...rule }),
  removeAlert: ({ name }) => change('alert.removed', { name }),

  listAccess: () => ADMIN_QUESTION,
  recordAppliedRules: ({ versions }) => change('access.recorded', { versions: versions?.length }),
  changeAccess: ({ action, rule }) => change('access.changed', { action, ...rule }),
  testAccess: () => ADMIN_LOOK,
  listRevoked: () => ADMIN_QUESTION,
  revokeCredential: ({ id, untilMs }) => change('credential.revoked', { id, untilMs }),
  restoreCredential: ({ id }) => change('credential.revoked', { id, undo: true }),
}

export const ADMIN_METHODS = Object.keys(CALLS) as readonly (keyof AdminApi)[]

export function handlingOf<Method extends keyof AdminApi>(
  method: Method,
  request: AdminRequest<Method>,
): Handling {
  return CALLS[method](request)
}

function change(action: AdminAction, details?: Details): Handling {
  return { needs: 'admin', recorded: { action, ...(details && { details }) } }
}
