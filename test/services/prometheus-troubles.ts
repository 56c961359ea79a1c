/**
 * Lists, for each shipped alert, the series that a node exposes when the alert should fire. Values use the notation of
 * `promtool test rules`, with one sample per minute. The first sample is always healthy.
 */

type Series = Readonly<Record<string, string>>

const STEADY = '0+600x30'
const ONCE = '0x15 1x15'
const LINK = '{region="r",from="us"}'
const UNFLUSHED: Series = {
  'ringcache_region_unflushed_writes{region="r",state="pending"}': '0 5x30',
  'ringcache_region_unflushed_limit_bytes{region="r"}': '64000000x30',
  ringcache_memory_limit_bytes: '4000000000x30',
}

export const ALERT_SCENARIOS: readonly (readonly [alert: string, series: Series])[] = [
  ['RingcacheNodeDown', { 'ringcache_nodes{state="down"}': '0 1x30' }],
  ['RingcacheNodeUnreachable', { up: '1 0x30' }],
  ['RingcacheMajorityLost', { ringcache_majority_reached: '1 0x30' }],
  ['RingcacheDiskUnwritable', { ringcache_disk_writable: '1 0x30' }],
  ['RingcacheNodeDuplicated', { ringcache_nodes_duplicated: '0 1x30' }],
  ['RingcacheCommandsRefused', { ringcache_proxies_refusing: '0 1x30' }],
  ['RingcacheLinkCut', { ringcache_links_cut: '0 1x30' }],
  ['RingcacheMemoryFull', { ringcache_memory_used_ratio: '0.85 0.96x30' }],
  ['RingcacheReplicationLag', { ringcache_replication_lag_seconds: '0 0.75x30' }],
  ['RingcacheReplicationLag', { ringcache_replicas_lagging: '0 3x30' }],
  ['RingcacheEventLoopLag', { ringcache_event_loop_lag_seconds: '0 0.3x30' }],
  [
    'RingcacheSlowRequests',
    {
      'ringcache_request_duration_seconds_bucket{region="r",kind="read",le="0.1"}': '0+588x30',
      'ringcache_request_duration_seconds_bucket{region="r",kind="read",le="0.25"}': STEADY,
      'ringcache_request_duration_seconds_bucket{region="r",kind="read",le="+Inf"}': STEADY,
    },
  ],
  [
    'RingcacheCallsFail',
    {
      'ringcache_region_errors_total{region="r"}': '0+12x30',
      'ringcache_region_hits_total{region="r"}': STEADY,
      'ringcache_region_misses_total{region="r"}': '0x30',
      'ringcache_region_sets_total{region="r"}': '0x30',
      'ringcache_region_deletes_total{region="r"}': '0x30',
    },
  ],
  ['RingcacheWritesFailed', { 'ringcache_region_unflushed_writes{region="r",state="failed"}': '0 1x30' }],
  [
    'RingcacheWritesNotFlushed',
    { 'ringcache_region_unflushed_writes{region="r",state="pending"}': '0 10001x30' },
  ],
  // The next two cases have only five pending writes, but large values. The first case approaches maxPendingBytes, and
  // the second uses much of a small node's memory.
  [
    'RingcacheWritesNotFlushed',
    { ...UNFLUSHED, 'ringcache_region_unflushed_bytes{region="r"}': '0 40000000x30' },
  ],
  [
    'RingcacheWritesNotFlushed',
    {
      ...UNFLUSHED,
      'ringcache_region_unflushed_bytes{region="r"}': '0 10000000x30',
      ringcache_memory_limit_bytes: '128000000x30',
    },
  ],
  ['RingcacheReplicasDiffer', { 'ringcache_replica_differences_total{check="digests"}': ONCE }],
  ['RingcacheSnapshotFailed', { ringcache_snapshot_last_failed: '0 1x30' }],
  ['RingcacheBackupFailed', { 'ringcache_backup_runs_total{action="create",result="failed"}': ONCE }],
  ['RingcacheJobFailed', { 'ringcache_job_runs_total{kind="cleanup",result="failed"}': ONCE }],
  ['RingcacheSiteLag', { [`ringcache_site_lag_seconds${LINK}`]: '1 11x30' }],
  ['RingcacheSiteNotReached', { 'ringcache_site_delivery_wait_seconds{region="r",to="us"}': '1 11x30' }],
  ['RingcacheSiteGaps', { [`ringcache_site_gaps_total${LINK}`]: ONCE }],
  ['RingcacheSiteConflicts', { [`ringcache_site_conflicts_total${LINK}`]: '0+1100x30' }],
  ['RingcacheSiteDrops', { [`ringcache_site_dropped_values_total${LINK}`]: '0+1100x30' }],
]
