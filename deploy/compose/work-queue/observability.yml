# Adds Prometheus with the alert rules, and Grafana with the dashboards, to the work queue:
#
#   cd deploy/compose/work-queue && docker-compose -f docker-compose.yml -f observability.yml up
#
# Grafana is at http://localhost:3000, and Prometheus at http://localhost:9090. Neither asks for a password, so both listen only
# on the loopback address of the host. PROMETHEUS_IMAGE and GRAFANA_IMAGE select other images.

services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: [--config.file=/etc/quorate/prometheus.yml, --storage.tsdb.path=/prometheus]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 512m
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../../observability:/etc/quorate:ro", "prometheus:/prometheus"]

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 512m
    restart: unless-stopped
    depends_on: [prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/quorate/dashboards/work-queue.json
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["../../observability:/etc/quorate:ro", "../../observability/grafana:/etc/grafana/provisioning:ro"]

volumes:
  prometheus:
