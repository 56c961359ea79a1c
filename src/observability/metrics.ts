/**
 * The catalogue of all metrics. docs/reference/observability.md contains this table, and `npm run docs` updates it.
 * Names follow the Prometheus conventions (https://prometheus.io/docs/practices/naming/): a counter ends with `_total`,
 * and a base unit comes last.
 */

import { WORK_KINDS } from '../kernel/timing/work-times.ts'

export interface MetricFacts {
  readonly type: 'counter' | 'gauge' | 'histogram'
  /** The unit of the values: `seconds`, `bytes`, or what is counted. */
  readonly unit: string
  readonly help: string
  /**
   * Maps each label name to its possible values, or to an empty list if the values are not a small fixed set. A counter
   * exports a series for each listed value even before it is first incremented.
   */
  readonly labels: Readonly<Record<string, readonly string[]>>
}

const catalogue = {
  ringcache_node_serving: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether the node has a role in its cluster.',
    labels: {},
  },
  ringcache_topology_epoch: {
    type: 'gauge',
    unit: 'epochs',
    help: 'Epoch of the newest topology that the node has applied.',
    labels: {},
  },
  ringcache_entries: {
    type: 'gauge',
    unit: 'entries',
    help: 'Entries that the node holds, in partitions of all roles.',
    labels: {},
  },
  ringcache_partitions: {
    type: 'gauge',
    unit: 'partitions',
    help: 'Partitions of which the node holds a copy. The role `backup` is that of a follower.',
    labels: { role: ['primary', 'taking-over', 'backup', 'learner', 'kept'] },
  },
  ringcache_replicas_lagging: {
    type: 'gauge',
    unit: 'replicas',
    help: 'Copies on other nodes that are out of sync, in partitions of which this node is primary.',
    labels: {},
  },
  ringcache_replica_differences_total: {
    type: 'counter',
    unit: 'differences',
    help: 'Times that this node, as primary, found replicas with different entries at one log position: at the end of a copy, in the regular comparison of digests, or for `cluster verify`. It should stay 0.',
    labels: { check: ['copy', 'digests', 'verify'] },
  },
  ringcache_staged_values: {
    type: 'gauge',
    unit: 'values',
    help: 'Values above 64 KiB that the node is sending or has received, for a write or a copy that is not applied yet.',
    labels: {},
  },
  ringcache_replication_lag_seconds: {
    type: 'gauge',
    unit: 'seconds',
    help: 'Age of the oldest write of this primary that an in-sync copy has not confirmed: the worst of the last 15 s, in steps of 0.25 s.',
    labels: {},
  },
  ringcache_event_loop_lag_seconds: {
    type: 'gauge',
    unit: 'seconds',
    help: 'How late the process ran a timer: the worst of the last 15 s.',
    labels: {},
  },
  ringcache_nodes: {
    type: 'gauge',
    unit: 'nodes',
    help: 'Nodes of the cluster, by the topology of this node.',
    labels: { state: ['up', 'down'] },
  },
  ringcache_majority_reached: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether the node reaches a majority of the voters.',
    labels: {},
  },
  ringcache_disk_writable: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether the data directory takes writes. The node tries it every 30 s.',
    labels: {},
  },
  ringcache_nodes_duplicated: {
    type: 'gauge',
    unit: 'nodes',
    help: 'Node ids under which two running processes have connected to this node within 30 s.',
    labels: {},
  },
  ringcache_links_cut: {
    type: 'gauge',
    unit: 'nodes',
    help: 'Members that have not been declared failed, but that this node has not heard for 5 s.',
    labels: {},
  },
  ringcache_proxies_refusing: {
    type: 'gauge',
    unit: 'proxies',
    help: 'Connected Redis proxies that keep refusing commands. Commands that clients only probe for do not count.',
    labels: {},
  },
  ringcache_work_seconds_total: {
    type: 'counter',
    unit: 'seconds',
    help: 'Time that the event loop has spent on each kind of long work. Work that begins inside a call, and `gc`, may count under two kinds.',
    labels: { kind: WORK_KINDS as typeof WORK_KINDS },
  },
  ringcache_takeovers_total: {
    type: 'counter',
    unit: 'partitions',
    help: 'Partitions that this node took over from a primary that failed or did not respond.',
    labels: {},
  },
  ringcache_moves_total: {
    type: 'counter',
    unit: 'partitions',
    help: 'Copies and primary roles that this node received in a rebalance or a repair.',
    labels: { kind: ['copy', 'primary'] },
  },
  ringcache_moves_pending: {
    type: 'gauge',
    unit: 'steps',
    help: 'Copies, handovers and removals that the cluster has yet to make.',
    labels: {},
  },
  ringcache_request_duration_seconds: {
    type: 'histogram',
    unit: 'seconds',
    help: 'Time from the arrival of an operation to its answer, estimated from a sample.',
    labels: { region: [], kind: ['read', 'write'] },
  },
  ringcache_refusals_total: {
    type: 'counter',
    unit: 'operations',
    help: 'Attempts of operations that were answered with an error. Clients retry some codes, such as NOT_PRIMARY.',
    labels: { code: [] },
  },
  ringcache_relayed_clients: {
    type: 'gauge',
    unit: 'clients',
    help: 'Clients that reach this node through a relay, because they cannot reach its address.',
    labels: {},
  },
  ringcache_relay_tunnels: {
    type: 'gauge',
    unit: 'streams',
    help: 'Connections that this node relays to other nodes.',
    labels: {},
  },
  ringcache_client_streams: {
    type: 'gauge',
    unit: 'streams',
    help: 'Open streams of clients.',
    labels: {},
  },
  ringcache_memory_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'Memory in use. The limit applies to the sum.',
    labels: { purpose: ['engine', 'backlog', 'rest'] },
  },
  ringcache_memory_limit_bytes: { type: 'gauge', unit: 'bytes', help: 'memory.limit.', labels: {} },
  ringcache_entry_memory_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'The size of all entries on the node, including copies, and the room that it has for entries.',
    labels: { kind: ['held', 'room'] },
  },
  ringcache_memory_used_ratio: {
    type: 'gauge',
    unit: 'ratio',
    help: 'The share of memory.limit in use, without memory that new entries can reuse. It is 1 while the node is full and rejects writes.',
    labels: {},
  },
  ringcache_region_entries: {
    type: 'gauge',
    unit: 'entries',
    help: 'Entries of a region in partitions of which the node is primary. The sum over all nodes counts each entry once.',
    labels: { region: [] },
  },
  ringcache_region_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'Bytes of these entries with their bookkeeping, as budgets count them.',
    labels: { region: [] },
  },
  ringcache_region_hits_total: {
    type: 'counter',
    unit: 'reads',
    help: 'Reads that found an entry.',
    labels: { region: [] },
  },
  ringcache_region_misses_total: {
    type: 'counter',
    unit: 'reads',
    help: 'Reads that found no entry.',
    labels: { region: [] },
  },
  ringcache_region_near_hits_total: {
    type: 'counter',
    unit: 'reads',
    help: 'Reads that the near caches of clients answered in place of this node, estimated from a sample.',
    labels: { region: [] },
  },
  ringcache_region_near_absent_total: {
    type: 'counter',
    unit: 'reads',
    help: 'Near hits whose answer was that the key has no entry.',
    labels: { region: [] },
  },
  ringcache_region_sets_total: {
    type: 'counter',
    unit: 'writes',
    help: 'Writes that were carried out, without deletes and clears. Refused ones do not count, and retries count once.',
    labels: { region: [] },
  },
  ringcache_region_deletes_total: {
    type: 'counter',
    unit: 'writes',
    help: 'Deletes that were carried out, also of keys without an entry.',
    labels: { region: [] },
  },
  ringcache_region_errors_total: {
    type: 'counter',
    unit: 'operations',
    help: 'Reads and writes that were answered with an error, except those that the client then tried again, here or at another node.',
    labels: { region: [] },
  },
  ringcache_region_evictions_total: {
    type: 'counter',
    unit: 'entries',
    help: 'Entries that their primary evicted because a budget or the memory was exceeded.',
    labels: { region: [] },
  },
  ringcache_region_expirations_total: {
    type: 'counter',
    unit: 'entries',
    help: 'Expired entries that their primary removed.',
    labels: { region: [] },
  },
  ringcache_region_unflushed_writes: {
    type: 'gauge',
    unit: 'keys',
    help: 'Keys whose last write the database does not have yet, in partitions of which the node is primary. Only for regions with `write`.',
    labels: { region: [], state: ['pending', 'failed'] },
  },
  ringcache_region_unflushed_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'Bytes of these writes with their bookkeeping. A node refuses writes at its share of the next metric, or at an eighth of memory.limit.',
    labels: { region: [] },
  },
  ringcache_region_unflushed_limit_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'The maxPendingBytes of a region, for the whole cluster. All nodes report the same.',
    labels: { region: [] },
  },
  ringcache_site_lag_seconds: {
    type: 'gauge',
    unit: 'seconds',
    help: 'All changes that another site made this long ago have arrived in the partitions of which the node is primary. On a healthy link it is up to a second above the delay.',
    labels: { region: [], from: [] },
  },
  ringcache_site_changes_total: {
    type: 'counter',
    unit: 'changes',
    help: 'Changes that have arrived from another site.',
    labels: { region: [], from: [] },
  },
  ringcache_site_gaps_total: {
    type: 'counter',
    unit: 'partitions',
    help: 'Times that a partition had missed changes of another site. It is emptied, unless the region has `onGap: keep`.',
    labels: { region: [], from: [] },
  },
  ringcache_site_conflicts_total: {
    type: 'counter',
    unit: 'sets',
    help: 'Sets of another site that arrived while a set of the same key was on its way there.',
    labels: { region: [], from: [] },
  },
  ringcache_site_dropped_values_total: {
    type: 'counter',
    unit: 'values',
    help: 'Values of another site whose key was removed instead: they were too large, waited too long, or could not be compared.',
    labels: { region: [], from: [] },
  },
  ringcache_site_delivery_wait_seconds: {
    type: 'gauge',
    unit: 'seconds',
    help: 'How long the oldest change or heartbeat of this site has waited for another site, or for the broker. It also grows while no synchronizer runs.',
    labels: { region: [], to: [] },
  },
  ringcache_site_emptied_partitions_total: {
    type: 'counter',
    unit: 'partitions',
    help: 'Times that a partition with entries of a linked region was emptied without a command.',
    labels: { region: [], cause: [] },
  },
  ringcache_snapshots_total: {
    type: 'counter',
    unit: 'attempts',
    help: 'Snapshots by result. If nothing had changed, there is no attempt. If the folder could not be opened, the attempt failed.',
    labels: { result: ['done', 'failed'] },
  },
  ringcache_snapshots_unusable_total: {
    type: 'counter',
    unit: 'snapshots',
    help: 'Damaged or unreadable snapshots found on the disk.',
    labels: {},
  },
  ringcache_snapshots_unfinished_total: {
    type: 'counter',
    unit: 'snapshots',
    help: 'Incomplete snapshots that the node found at its start and removed.',
    labels: {},
  },
  ringcache_snapshot_partitions_unusable_total: {
    type: 'counter',
    unit: 'partitions',
    help: 'Partitions that could not be read from a snapshot when the node started, including those that an older snapshot then provided.',
    labels: {},
  },
  ringcache_snapshot_last_failed: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether the last attempt failed. This metric and the next five are absent if the node makes no snapshots.',
    labels: {},
  },
  ringcache_snapshot_writing: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether a snapshot is being written.',
    labels: {},
  },
  ringcache_snapshot_last_timestamp_seconds: {
    type: 'gauge',
    unit: 'seconds since 1970',
    help: 'When the newest snapshot was finished, possibly by an earlier process. This metric and the next three are absent until there is a snapshot.',
    labels: {},
  },
  ringcache_snapshot_last_duration_seconds: {
    type: 'gauge',
    unit: 'seconds',
    help: 'Duration of the newest snapshot.',
    labels: {},
  },
  ringcache_snapshot_last_bytes: {
    type: 'gauge',
    unit: 'bytes',
    help: 'Compressed bytes written for the newest snapshot.',
    labels: {},
  },
  ringcache_snapshot_last_entries: {
    type: 'gauge',
    unit: 'entries',
    help: 'Entries in the newest snapshot, including those in the snapshots that it builds on.',
    labels: {},
  },
  ringcache_backup_runs_total: {
    type: 'counter',
    unit: 'runs',
    help: 'Actions on backups that this node coordinated.',
    labels: { action: ['create', 'verify', 'restore', 'delete'], result: ['done', 'failed'] },
  },
  ringcache_job_runs_total: {
    type: 'counter',
    unit: 'runs',
    help: 'Runs of jobs that ended on this node. The coordinator counts the runs of a node that died.',
    labels: { kind: [], result: ['done', 'failed', 'cancelled'] },
  },
  ringcache_job_runs_missed_total: {
    type: 'counter',
    unit: 'times',
    help: 'Scheduled times that passed without a run. The coordinator counts them.',
    labels: { kind: [] },
  },
  ringcache_events_total: {
    type: 'counter',
    unit: 'events',
    help: 'Events, including repeated ones.',
    labels: { severity: ['info', 'warning', 'error'] },
  },
  ringcache_alert_firing: {
    type: 'gauge',
    unit: '0 or 1',
    help: 'Whether an alert of the cluster fires. All nodes report the same.',
    labels: { alert: [] },
  },
  ringcache_webhook_calls_total: {
    type: 'counter',
    unit: 'notices',
    help: 'Notices of alerts for the webhook. A failed one was given up after its retries, or found the queue full.',
    labels: { result: ['done', 'failed'] },
  },
  ringcache_node_streams_refused_total: {
    type: 'counter',
    unit: 'streams',
    help: 'Node-to-node streams that were refused because the other end did not prove that it is a node of the cluster.',
    labels: {},
  },
  ringcache_connections_total: {
    type: 'counter',
    unit: 'connections',
    help: 'Connections that the node accepted, if it has TLS. Health checks may be without encryption.',
    labels: { encryption: ['tls', 'none'] },
  },
  ringcache_connections_failed_total: {
    type: 'counter',
    unit: 'connections',
    help: 'Connections of a node with TLS that could not be used: the handshake failed or took too long, or a call was refused for lack of encryption or of a certificate.',
    labels: {},
  },
  ringcache_audit_entries_total: {
    type: 'counter',
    unit: 'entries',
    help: 'Security events and administrative actions, each repetition included.',
    labels: { outcome: ['done', 'refused', 'failed'] },
  },
  ringcache_audit_entries_lost_total: {
    type: 'counter',
    unit: 'entries',
    help: 'Entries that are missing in the audit log, because the disk is full or hangs.',
    labels: {},
  },
  ringcache_log_lines_dropped_total: {
    type: 'counter',
    unit: 'lines',
    help: 'Log lines that could not be written, because the disk is full or hangs or the reader is gone.',
    labels: {},
  },
} as const

export type MetricName = keyof typeof catalogue
type NamesOf<Type> = {
  [Name in MetricName]: (typeof catalogue)[Name]['type'] extends Type ? Name : never
}[MetricName]
export type CounterName = NamesOf<'counter'>

/** All metrics, in display order. */
export const METRICS: Readonly<Record<MetricName, MetricFacts>> = catalogue
