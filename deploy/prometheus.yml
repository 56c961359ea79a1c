# Scrapes the cluster of `npm start`. For a secured cluster, see "The HTTP port" in docs/reference/observability.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - prometheus-alerts.yml

scrape_configs:
  # Use one job per cluster, with a name that begins with ringcache, as the alert rules and the Grafana dashboard
  # expect.
  - job_name: ringcache
    static_configs:
      - targets: ['127.0.0.1:7501', '127.0.0.1:7502', '127.0.0.1:7503']
