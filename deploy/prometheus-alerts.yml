# Alert rules for Prometheus. prometheus.yml loads them.
groups:
  - name: ringcache
    rules:
      - alert: RingcacheNodeDown
        expr: max by (job) (ringcache_nodes{state="down"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} nodes are down. `ringcache status` names them.'
      - alert: RingcacheNodeUnreachable
        expr: up{job=~"ringcache.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot be scraped.'
      - alert: RingcacheMajorityLost
        expr: min by (job) (ringcache_majority_reached) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'A node does not reach a majority of the voters. Start the missing nodes, or repair the network.'
      - alert: RingcacheDiskUnwritable
        expr: ringcache_disk_writable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot write its data directory, so it cannot vote in a failover. Free some space, or repair the disk.'
      - alert: RingcacheNodeDuplicated
        expr: max by (job) (ringcache_nodes_duplicated) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Two running processes have the same node id. `ringcache cluster check` names them.'
      - alert: RingcacheLinkCut
        expr: ringcache_links_cut > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not hear a node that is running. `ringcache cluster check` names it.'
      - alert: RingcacheCommandsRefused
        expr: max by (job) (ringcache_proxies_refusing) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A Redis proxy keeps refusing commands, which the application may hide. `ringcache cluster check` names them.'
      - alert: RingcacheMemoryFull
        expr: ringcache_memory_used_ratio > 0.95
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is near memory.limit, at which it rejects writes.'
      - alert: RingcacheReplicationLag
        expr: ringcache_replication_lag_seconds > 0.5 or ringcache_replicas_lagging > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Copies of {{ $labels.instance }} do not keep up.'
      - alert: RingcacheEventLoopLag
        expr: ringcache_event_loop_lag_seconds > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} stalls. Look for large values, or a lack of CPU.'
      - alert: RingcacheSlowRequests
        expr: histogram_quantile(0.99, sum by (job, le) (rate(ringcache_request_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'More than 1 % of the requests take over 100 ms. `ringcache slow` shows them.'
      - alert: RingcacheCallsFail
        expr: >-
          sum by (job, region) (rate(ringcache_region_errors_total[5m])) > 0.01 * sum by (job, region) (
            rate(ringcache_region_hits_total[5m]) + rate(ringcache_region_misses_total[5m])
            + rate(ringcache_region_sets_total[5m]) + rate(ringcache_region_deletes_total[5m])
            + rate(ringcache_region_errors_total[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'More than 1 % of the calls in the region {{ $labels.region }} fail. ringcache_refusals_total has the codes.'
      - alert: RingcacheWritesFailed
        expr: sum by (job, region) (ringcache_region_unflushed_writes{state="failed"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The database refused writes of the region {{ $labels.region }}.'
      - alert: RingcacheWritesNotFlushed
        # Fires if many writes are pending, or if their bytes exceed half of the limit at which writes are refused. That
        # limit is maxPendingBytes, or an eighth of a node's memory.
        expr: >-
          sum by (job, region) (ringcache_region_unflushed_writes{state="pending"}) > 10000
          or sum by (job, region) (ringcache_region_unflushed_bytes)
            > max by (job, region) (ringcache_region_unflushed_limit_bytes) / 2
          or max by (job, region) (
            ringcache_region_unflushed_bytes / on (job, instance) group_left () ringcache_memory_limit_bytes) > 1 / 16
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The database is behind the region {{ $labels.region }}.'
      - alert: RingcacheReplicasDiffer
        expr: sum by (job) (increase(ringcache_replica_differences_total[1h])) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Replicas held different entries. Run `ringcache cluster verify`.'
      - alert: RingcacheSnapshotFailed
        expr: ringcache_snapshot_last_failed == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot write snapshots.'
      - alert: RingcacheBackupFailed
        expr: sum by (job) (increase(ringcache_backup_runs_total{result="failed"}[1h])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'An action on a backup failed. `ringcache events tail` has the reason.'
      - alert: RingcacheJobFailed
        expr: sum by (job, kind) (increase(ringcache_job_runs_total{result="failed"}[1h])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A {{ $labels.kind }} job failed. `ringcache jobs history` has the reason.'
      - alert: RingcacheSiteLag
        expr: max by (job, region, from) (ringcache_site_lag_seconds) > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The region {{ $labels.region }} lags behind the site {{ $labels.from }}. See `ringcache site status`.'
      - alert: RingcacheSiteNotReached
        expr: max by (job, region, to) (ringcache_site_delivery_wait_seconds) > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The site {{ $labels.to }} does not take the changes of the region {{ $labels.region }}. See `ringcache site status`.'
      - alert: RingcacheSiteGaps
        expr: sum by (job, region, from) (increase(ringcache_site_gaps_total[10m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The region {{ $labels.region }} has missed changes of the site {{ $labels.from }}.'
      - alert: RingcacheSiteConflicts
        expr: sum by (job, region, from) (rate(ringcache_site_conflicts_total[5m])) * 60 > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Many sets in the region {{ $labels.region }} conflict with those of the site {{ $labels.from }}.'
      - alert: RingcacheSiteDrops
        expr: sum by (job, region, from) (rate(ringcache_site_dropped_values_total[5m])) * 60 > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Many values of the site {{ $labels.from }} arrive in the region {{ $labels.region }} as deletes.'
