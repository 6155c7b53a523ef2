# Another way to run a worker: an application without any code for Quorate, with the worker agent next to it.
#
#   docker-compose -f deploy/compose/work-queue/docker-compose.yml -f deploy/compose/work-queue/beside.yml up
#
# The agent sends each payload to the application by the name of its service, so either container can restart.
services:
  worker:
    scale: 0

  application:
    image: example/capitals:0.2.0
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 32
    mem_limit: 64m
    restart: unless-stopped

  agent:
    image: quorate/quorate:0.2.0
    command: [work, letters, --slots, "2", --work-dir, /work, --http, "http://application:8080/"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 64
    mem_limit: 128m
    stop_grace_period: 30s
    restart: unless-stopped
    depends_on:
      application: { condition: service_started }
      queue-1: { condition: service_healthy }
      queue-2: { condition: service_healthy }
      queue-3: { condition: service_healthy }
    environment:
      QUORATE_SERVERS: https://queue-1:7072,https://queue-2:7072,https://queue-3:7072
      QUORATE_SERVERS_CA: /run/quorate/secrets/ca.crt
      QUORATE_SERVERS_TOKEN_FILE: /run/quorate/secrets/token
      QUORATE_OPS_LISTEN: 0.0.0.0:7172
    healthcheck: { test: [CMD, /quorate, healthcheck], interval: 5s, timeout: 4s, start_period: 30s }
    tmpfs: ["/work:uid=65532,gid=65532,mode=0700,size=64m"]
    volumes: ["secrets:/run/quorate/secrets:ro"]
