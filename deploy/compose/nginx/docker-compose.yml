# An unmodified nginx whose logs, metrics and health have standard formats (docs/adapters.md):
#
#   make images && deploy/compose/nginx/build-image.sh && docker-compose -f deploy/compose/nginx/docker-compose.yml up
#
# The log consists of JSON lines. Docker chooses free ports of this host, so these commands look them up:
#
#   curl "$(docker-compose -f deploy/compose/nginx/docker-compose.yml port nginx 8080)"
#   curl "$(docker-compose -f deploy/compose/nginx/docker-compose.yml port nginx 7174)/app/metrics"

services:
  nginx:
    image: example/nginx:0.2.0
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 256
    mem_limit: 256m
    restart: unless-stopped
    tmpfs: ["/tmp:mode=1777,size=16m"]
    ports: ["127.0.0.1::8080", "127.0.0.1::7174"]
    healthcheck: { test: [CMD, /quorate, healthcheck, --probe, app, --timeout, 3s], interval: 2s, timeout: 4s, start_period: 30s }
