/** Collects the metrics of a node on request. They are defined in src/observability/metrics.ts. */

import type { FullDataPlane } from '../features/features.ts'
import { pendingRecordsOf } from '../features/stores/pending-records.ts'
import { MEMORY_PURPOSES, type MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { Counters, FamilyBuilder } from '../observability/metric-families.ts'
import type { CounterName } from '../observability/metrics.ts'
import { pendingRegionOf } from '../replication/state/regions/hidden-regions.ts'
import type { RoleName } from '../replication/state/replicas/role.ts'
import { isUp } from '../topology/topology.ts'
import type { RecordState } from '../wire/pending.ts'
import { addSiteMetrics, linksOf } from './events/site-watch.ts'
import type { NodeStatus } from './node-status.ts'

const EXPORTED_COUNTERS: readonly CounterName[] = [
  'ringcache_snapshots_total',
  'ringcache_snapshots_unusable_total',
  'ringcache_snapshots_unfinished_total',
  'ringcache_snapshot_partitions_unusable_total',
  'ringcache_backup_runs_total',
  'ringcache_job_runs_total',
  'ringcache_job_runs_missed_total',
  'ringcache_events_total',
  'ringcache_takeovers_total',
  'ringcache_replica_differences_total',
  'ringcache_moves_total',
  'ringcache_webhook_calls_total',
  'ringcache_node_streams_refused_total',
  'ringcache_audit_entries_total',
  'ringcache_audit_entries_lost_total',
  'ringcache_connections_total',
  'ringcache_connections_failed_total',
  'ringcache_log_lines_dropped_total',
]

export interface MetricSources {
  readonly status: NodeStatus
  readonly memory: MemoryAccount
  readonly counters: Counters
  /** Undefined until the node knows a topology. */
  readonly plane: FullDataPlane | undefined
}

export function addNodeMetrics(
  families: FamilyBuilder,
  { status, memory, counters, plane }: MetricSources,
): void {
  families.set('ringcache_node_serving', status.state === 'serving' ? 1 : 0)
  families.set('ringcache_topology_epoch', status.epoch)
  families.set('ringcache_entries', status.entries)
  families.set('ringcache_replicas_lagging', status.laggingReplicas)
  families.set('ringcache_client_streams', status.sessions)
  for (const purpose of MEMORY_PURPOSES)
    families.set('ringcache_memory_bytes', memory.held(purpose), { purpose })
  families.set('ringcache_memory_limit_bytes', memory.limitBytes)
  families.set('ringcache_memory_used_ratio', memory.usedShare(plane?.engine.reusableBytes))
  addPartitions(families, plane)
  addRegions(families, plane)
  addSiteMetrics(families, linksOf(plane))
  const states = plane?.topology.nodes.map(({ state }) => state) ?? []
  families.set('ringcache_nodes', states.filter(isUp).length, { state: 'up' })
  families.set('ringcache_nodes', states.filter((state) => state === 'failed').length, { state: 'down' })
  families.addAll(counters, EXPORTED_COUNTERS)
}

function addPartitions(families: FamilyBuilder, plane: FullDataPlane | undefined): void {
  const counts: Record<RoleName, number> = { primary: 0, 'taking-over': 0, backup: 0, learner: 0, kept: 0 }
  for (const { role } of plane?.replicator.replicas() ?? []) counts[role]++
  families.set('ringcache_staged_values', plane?.replicator.stagedValues ?? 0)
  for (const [role, count] of Object.entries(counts)) families.set('ringcache_partitions', count, { role })
}

function addRegions(families: FamilyBuilder, plane: FullDataPlane | undefined): void {
  if (plane === undefined) return
  for (const { regionId, name: region, write, maxPendingBytes = 0 } of plane.topology.regions) {
    const { entries, bytes } = plane.engine.regionStats(regionId)
    const { hits, misses, sets, deletes, evictions, expirations, nearHits, nearAbsent } =
      plane.counters.counts(regionId)
    families.set('ringcache_region_entries', entries, { region })
    families.set('ringcache_region_bytes', bytes, { region })
    families.set('ringcache_region_hits_total', hits, { region })
    families.set('ringcache_region_misses_total', misses, { region })
    families.set('ringcache_region_near_hits_total', nearHits, { region })
    families.set('ringcache_region_near_absent_total', nearAbsent, { region })
    families.set('ringcache_region_sets_total', sets, { region })
    families.set('ringcache_region_deletes_total', deletes, { region })
    families.set('ringcache_region_evictions_total', evictions, { region })
    families.set('ringcache_region_expirations_total', expirations, { region })
    if (write === undefined) continue
    const { bytes: unflushedBytes, ...states } = countUnflushedWrites(plane, regionId)
    for (const [state, keyCount] of Object.entries(states))
      families.set('ringcache_region_unflushed_writes', keyCount, { region, state })
    families.set('ringcache_region_unflushed_bytes', unflushedBytes, { region })
    families.set('ringcache_region_unflushed_limit_bytes', maxPendingBytes, { region })
  }
}

/**
 * Counts a region's writes that have not reached its database. Each such write has a record that is either pending or
 * failed. To stay cheap, this function lists only the few failed records and subtracts them from the total.
 */
function countUnflushedWrites(
  { engine, replicator }: FullDataPlane,
  regionId: number,
): Record<RecordState | 'bytes', number> {
  const pendingRegionId = pendingRegionOf(regionId)
  const { entries: recordCount, bytes } = engine.hasRegion(pendingRegionId)
    ? engine.regionStats(pendingRegionId)
    : { entries: 0, bytes: 0 }
  let failed = 0
  if (recordCount > 0)
    for (const { partition } of replicator.primaries)
      failed += pendingRecordsOf(engine, partition, regionId, 'failed').length
  return { pending: Math.max(0, recordCount - failed), failed, bytes }
}
