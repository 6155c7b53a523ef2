# The configuration of Prometheus in deploy/compose/work-queue/observability.yml.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: work-queue
    static_configs:
      - targets: ["queue-1:7172", "queue-2:7172", "queue-3:7172"]
  # The name of a Compose service has one address for each of its containers.
  - job_name: workers
    dns_sd_configs:
      - { names: [worker], type: A, port: 7172, refresh_interval: 10s }
