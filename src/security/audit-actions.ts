/**
 * Everything that the audit log can hold, with its meaning. docs/reference/security.md contains this table; `npm run docs`
 * updates it.
 */

export type AuditAction = keyof typeof actions

const actions = {
  'connection.opened':
    'somebody connected to the port; only failures are recorded, and repeated ones of a host together',
  'client.connected': 'a client opened a stream; only refusals are recorded',
  'client.called': 'an operation of a client; only refusals are recorded',
  'client.expired': 'the credential of a connected client ended or was revoked',
  'node.connected':
    'another node, or something that claims to be one, opened a stream; only refusals are recorded',
  'node.answered':
    'this node called another one, and what answered did not prove that it is a node of the cluster',
  'node.claimed': "a node of the cluster sent a topology, an epoch or a ballot that can't be true",
  'admin.called': 'a call that changes nothing, such as a look at the status; only refusals are recorded',
  'node.started': 'the node started, with the settings that matter for security',
  'node.stopped': 'the node stopped in an orderly way',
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
  'http.requested': 'a request to the HTTP port; only refusals are recorded',
  'lock.broken': 'a lock was taken from its holder',
  'access.changed': 'the access rules were changed',
  'credential.revoked': 'a credential was revoked, or a revocation was taken back',
  'certificate.reloaded': 'the node reloaded its certificates',
  'audit.missing': 'entries are missing here, because the disk was full or hung',
  'audit.mended': 'the previous process ended during a write; the incomplete last line was removed',
  'audit.interrupted':
    'the previous file was changed, moved or removed by somebody else while the node ran, or is damaged',
} as const

export const AUDIT_ACTIONS: Readonly<Record<AuditAction, string>> = actions
