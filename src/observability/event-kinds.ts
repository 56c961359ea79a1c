/**
 * Every kind of event, with its meaning and what to do about it. docs/reference/observability.md contains this table;
 * `npm run docs` updates it.
 */

export type Severity = 'info' | 'warning' | 'error'

export type EventKind =
  | 'node.started'
  | 'node.disbelieved'
  | 'node.down'
  | 'node.recovered'
  | 'cluster.failover'
  | 'cluster.reset'
  | 'cluster.emptied'
  | 'cluster.resumed'
  | 'replicas.differed'
  | 'rebalance.started'
  | 'rebalance.finished'
  | 'majority.lost'
  | 'majority.regained'
  | 'memory.pressure'
  | 'memory.relieved'
  | 'site.lagging'
  | 'site.recovered'
  | 'site.gap'
  | 'site.conflict'
  | 'site.dropped'
  | 'alert.fired'
  | 'alert.resolved'
  | 'webhook.failed'
  | 'snapshot.failed'
  | 'snapshot.recovered'
  | 'snapshot.unusable'
  | 'snapshot.unfinished'
  | 'backup.created'
  | 'backup.failed'
  | 'backup.damaged'
  | 'job.failed'
  | 'job.missed'
  | 'certificate.replaced'
  | 'certificate.unusable'
  | 'certificate.ends'
  | 'audit.failed'
  | 'audit.recovered'

export interface EventKindFacts {
  readonly severity: Severity
  readonly meaning: string
  /** The action that an operator should take. */
  readonly advice: string
}

export const EVENT_KINDS: Readonly<Record<EventKind, EventKindFacts>> = {
  'node.started': {
    severity: 'info',
    meaning: 'the process of a node started',
    advice: 'nothing. If nobody restarted the node, its previous process crashed: see its log',
  },
  'node.disbelieved': {
    severity: 'error',
    meaning:
      'another node of the cluster sent a topology, an epoch or a ballot that is invalid. It was ignored',
    advice:
      'stop the node that the message names, move its data directory away, and start it again. If somebody else may have its certificate or the secret, replace these',
  },
  'node.down': {
    severity: 'error',
    meaning: 'a node crashed, was stopped or cannot be reached. `details.nodeId` names it',
    advice:
      'start it again, or start a replacement and then remove it with `ringcache node remove`. Its log says why it ended',
  },
  'node.recovered': {
    severity: 'info',
    meaning: 'a node that was down is a member again. `details.nodeId` names it',
    advice: 'nothing',
  },
  'cluster.failover': {
    severity: 'warning',
    meaning: 'other nodes took over the partitions of a node that is down or does not answer',
    advice: 'nothing if the node is down. Otherwise look for a stall of its process, or for a slow network',
  },
  'cluster.reset': {
    severity: 'error',
    meaning:
      'partitions lost so many copies at once that they continue from the best one left, from a snapshot, or empty',
    advice:
      'expect misses, and older values in regions with `keepAfterLoss`. Restore a backup if the entries cannot be loaded again',
  },
  'cluster.emptied': {
    severity: 'warning',
    meaning:
      'a node removed the entries of partitions that were reset, because they may be outdated. `details.entries` counts them, and the message says why',
    advice: 'expect misses. Give a region `keepAfterLoss` if an old value is better than none there',
  },
  'cluster.resumed': {
    severity: 'info',
    meaning:
      'all copies of some partitions were stopped in order, and continue from the snapshots of that stop',
    advice: 'nothing',
  },
  'replicas.differed': {
    severity: 'error',
    meaning:
      'replicas of a partition held different entries. Unless `cluster verify` found that, the odd one is copied again',
    advice:
      'run `ringcache cluster verify` and follow its advice. Please report it: the cause is a bug or faulty memory',
  },
  'rebalance.started': {
    severity: 'info',
    meaning: 'the cluster moves partitions or restores copies',
    advice: 'nothing. `ringcache cluster rebalance` controls it',
  },
  'rebalance.finished': {
    severity: 'info',
    meaning: 'all partitions are where they belong',
    advice: 'nothing',
  },
  'majority.lost': {
    severity: 'error',
    meaning: 'a node does not reach a majority of the voters. No failover is possible on its side',
    advice: 'start the nodes that the message names, or repair the network',
  },
  'majority.regained': {
    severity: 'info',
    meaning: 'the node reaches a majority of the voters again',
    advice: 'nothing',
  },
  'memory.pressure': {
    severity: 'warning',
    meaning:
      'the memory of the node has reached the watermark, so it evicts entries. At the limit it rejects writes',
    advice:
      'nothing if the cache is meant to be full. Otherwise raise `memory.limit`, add nodes, or give regions a size',
  },
  'memory.relieved': {
    severity: 'info',
    meaning: 'the memory of the node is well below the watermark again',
    advice: 'nothing',
  },
  'site.lagging': {
    severity: 'warning',
    meaning:
      'changes from or to another site have not arrived for more than 10 s, so the receiver may serve old values',
    advice:
      'check the network between the sites, and that a synchronizer runs in the site that sends. Remove that site if it is lost',
  },
  'site.recovered': {
    severity: 'info',
    meaning: 'changes from or to another site arrive again',
    advice: 'nothing',
  },
  'site.gap': {
    severity: 'warning',
    meaning:
      'partitions may have missed changes. They were emptied, unless the region has `onGap: keep`; `details.cause` says why',
    advice:
      'expect misses, or run `ringcache site warm` in a site that has the entries. If no site lost its data, run a second synchronizer in the site that sends, or raise `replication.backlog` there',
  },
  'site.conflict': {
    severity: 'info',
    meaning: 'two sites set a key without knowing of each other. The later set has won',
    advice: 'nothing, unless the values should be merged',
  },
  'site.dropped': {
    severity: 'info',
    meaning:
      'values of another site arrived as deletes: they were too large, waited too long, or could not be compared',
    advice: 'nothing. These keys miss until they are set or loaded again',
  },
  'alert.fired': {
    severity: 'warning',
    meaning: 'a figure has passed the threshold of an alert. `details.alert` names it',
    advice: 'follow the message',
  },
  'alert.resolved': {
    severity: 'info',
    meaning: 'the figure is within the threshold again, or the alert was removed',
    advice: 'nothing',
  },
  'webhook.failed': {
    severity: 'error',
    meaning: 'the notice of an alert could not be delivered',
    advice: 'check `alerts.webhook` and the server behind it',
  },
  'snapshot.failed': {
    severity: 'error',
    meaning:
      'the node could not open its snapshots or write one. The disk is full or hangs, the folder is not writable or another process uses it, or a file is damaged. The node keeps serving and tries again each interval. Until then a restart loads an older state',
    advice:
      'follow the message: free some space, make the folder writable, stop the other process, or replace the disk',
  },
  'snapshot.recovered': {
    severity: 'info',
    meaning: 'snapshots succeed again',
    advice: 'nothing',
  },
  'snapshot.unusable': {
    severity: 'error',
    meaning:
      'at its start the node found a damaged snapshot, or damaged partitions in one. It loaded an older snapshot, or gets these partitions from the other nodes',
    advice:
      'check the disk. The next snapshot does not build on the damaged one, which is removed when it is no longer kept',
  },
  'snapshot.unfinished': {
    severity: 'warning',
    meaning:
      'at its start the node found an incomplete snapshot and removed it. The previous process ended while it wrote the snapshot, or the end of the snapshot is damaged. The node loads the snapshot before it',
    advice: 'nothing after a crash. If the previous process had stopped in an orderly way, check the disk',
  },
  'backup.created': {
    severity: 'info',
    meaning: 'a backup of the cluster is complete',
    advice: 'nothing',
  },
  'backup.failed': {
    severity: 'error',
    meaning: 'a backup of the cluster could not be made, verified, restored or removed',
    advice:
      'follow the message and repeat the command. `backup create --resume` continues with the complete parts',
  },
  'backup.damaged': {
    severity: 'error',
    meaning: '`ringcache backup verify` found damage in a backup',
    advice: 'make another backup now, and check the storage of the backups',
  },
  'job.failed': {
    severity: 'error',
    meaning: 'a run of a job failed',
    advice:
      'follow the message. `ringcache jobs history` shows the runs, `ringcache jobs run` starts one now',
  },
  'job.missed': {
    severity: 'warning',
    meaning: 'scheduled times of a job passed without a run',
    advice:
      'run it now if it matters (`ringcache jobs run`). If a run takes longer than the time between two runs, schedule it less often',
  },
  'certificate.replaced': {
    severity: 'info',
    meaning: 'the node uses new certificates. Open connections keep the previous ones',
    advice: 'nothing',
  },
  'certificate.unusable': {
    severity: 'error',
    meaning:
      "the files with the certificates have changed, but can't be used: one is missing or damaged, or the key does not belong to the certificate. The node keeps the previous certificates",
    advice: 'follow the message. The node checks the files again every two seconds',
  },
  'certificate.ends': {
    severity: 'warning',
    meaning:
      'a certificate of the node, or of an authority that it trusts, expires within two weeks or has expired. New connections fail once it has expired',
    advice: 'replace it: see [TLS](../guide/security.md#renewing-certificates)',
  },
  'audit.failed': {
    severity: 'error',
    meaning:
      'the node cannot write its audit log. The disk is full or hangs, or the folder is not writable. The node keeps serving, keeps the next entries in memory and counts those that it has to drop',
    advice: 'follow the message: free some space, make the folder writable, or replace the disk',
  },
  'audit.recovered': {
    severity: 'info',
    meaning: 'the audit log can be written again',
    advice: 'nothing. If entries were lost, an entry of the log says how many',
  },
}
