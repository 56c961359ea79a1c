# Unit tests for the shipped alert rules. Run them with `promtool test rules`.
rule_files: [../../deploy/prometheus-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'ringcache_nodes{job="ringcache",instance="a",state="down"}', values: '0 1 1 1 0' }
      - { series: 'ringcache_nodes{job="ringcache",instance="b",state="down"}', values: '0 1 1 1 0' }
    alert_rule_test:
      - eval_time: 1m
        alertname: RingcacheNodeDown
        exp_alerts: []
      - eval_time: 3m
        alertname: RingcacheNodeDown
        exp_alerts:
          - exp_labels: { job: ringcache, severity: warning }
            exp_annotations: { summary: '1 nodes are down. `ringcache status` names them.' }
      - eval_time: 4m
        alertname: RingcacheNodeDown
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'ringcache_memory_used_ratio{job="ringcache",instance="a"}', values: '0.89x4 0.99x4' }
    alert_rule_test:
      - eval_time: 4m
        alertname: RingcacheMemoryFull
        exp_alerts: []
      - eval_time: 8m
        alertname: RingcacheMemoryFull
        exp_alerts:
          - exp_labels: { job: ringcache, instance: a, severity: warning }
            exp_annotations: { summary: 'a is near memory.limit, at which it rejects writes.' }
  - interval: 1m
    input_series:
      - {
          series: 'ringcache_site_lag_seconds{job="ringcache",instance="a",region="r",from="us"}',
          values: '1x9',
        }
      - {
          series: 'ringcache_site_lag_seconds{job="ringcache",instance="b",region="r",from="us"}',
          values: '1 60+60x8',
        }
      - {
          series: 'ringcache_site_gaps_total{job="ringcache",instance="a",region="r",from="us"}',
          values: '0x4 8x4',
        }
    alert_rule_test:
      - eval_time: 4m
        alertname: RingcacheSiteLag
        exp_alerts:
          - exp_labels: { job: ringcache, region: r, from: us, severity: warning }
            exp_annotations: { summary: 'The region r lags behind the site us. See `ringcache site status`.' }
      - eval_time: 4m
        alertname: RingcacheSiteGaps
        exp_alerts: []
      - eval_time: 7m
        alertname: RingcacheSiteGaps
        exp_alerts:
          - exp_labels: { job: ringcache, region: r, from: us, severity: warning }
            exp_annotations: { summary: 'The region r has missed changes of the site us.' }
