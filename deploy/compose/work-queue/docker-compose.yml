# Three replicas of the work queue, two workers, and a client that enqueues twenty jobs and waits for them:
#
#   make images && deploy/worker/build-image.sh && docker-compose -f deploy/compose/work-queue/docker-compose.yml up
#
# `producer` exits with 0 when all jobs are completed. The other services continue, also after a reboot. These commands show
# them, the members of the cluster, and the queue:
#
#   docker-compose -f deploy/compose/work-queue/docker-compose.yml ps
#   docker-compose -f deploy/compose/work-queue/docker-compose.yml run --rm producer cluster status
#   docker-compose -f deploy/compose/work-queue/docker-compose.yml run --rm producer queue get letters
#
# `docker-compose … down --volumes` removes everything. docs/operations.md describes updates. The replicas and the API use TLS,
# and the API requires a token. The first service creates the certificates. If you have your own certificate authority, remove
# it and fill the volume `secrets`.

x-replica: &replica
  image: quorate/work-queue:0.2.0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 256
  mem_limit: 1g # a quarter is for jobs
  stop_grace_period: 20s
  restart: unless-stopped
  depends_on:
    certs: { condition: service_completed_successfully }

x-replica-env: &replica-env
  QUORATE_PEERS: 1=queue-1:7272,2=queue-2:7272,3=queue-3:7272
  QUORATE_JOIN: queue-1:7072,queue-2:7072,queue-3:7072 # a replica that has lost its volume waits to be admitted
  QUORATE_LISTEN: 0.0.0.0:7072
  QUORATE_PEER_LISTEN: 0.0.0.0:7272
  QUORATE_TOKEN_FILE: /run/quorate/secrets/token
  QUORATE_TLS_CERT: /run/quorate/secrets/api.crt
  QUORATE_TLS_KEY: /run/quorate/secrets/api.key
  QUORATE_PEER_TLS_CA: /run/quorate/secrets/ca.crt

x-client-env: &client-env
  QUORATE_SERVERS: https://queue-1:7072,https://queue-2:7072,https://queue-3:7072
  QUORATE_SERVERS_CA: /run/quorate/secrets/ca.crt
  QUORATE_SERVERS_TOKEN_FILE: /run/quorate/secrets/token

x-after-queue: &after-queue
  queue-1: { condition: service_healthy }
  queue-2: { condition: service_healthy }
  queue-3: { condition: service_healthy }

services:
  certs:
    image: quorate/quorate:0.2.0
    command: [cluster, certs, --dir, /var/lib/quorate, --cluster, compose, --nodes, "3", --host, queue-1, --host, queue-2, --host, queue-3]
    read_only: true
    cap_drop: [ALL]
    network_mode: none
    volumes: ["secrets:/var/lib/quorate"]

  queue-1:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 1
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-1.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-1.key
    volumes: ["data-1:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]
  queue-2:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 2
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-2.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-2.key
    volumes: ["data-2:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]
  queue-3:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 3
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-3.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-3.key
    volumes: ["data-3:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]

  # The image of the application with the quorate binary. `--scale worker=5` starts more.
  worker:
    image: example/worker:0.2.0
    command: [work, letters, --slots, "2", --work-dir, /work, --, /worker.sh]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 256
    mem_limit: 256m
    stop_grace_period: 30s
    restart: unless-stopped
    scale: 2
    depends_on: *after-queue
    environment:
      <<: *client-env
      QUORATE_OPS_LISTEN: 0.0.0.0:7172
    healthcheck: { test: [CMD, /quorate, healthcheck], interval: 5s, timeout: 4s, start_period: 30s }
    tmpfs: ["/work:uid=65532,gid=65532,mode=0700,size=64m"]
    volumes: ["secrets:/run/quorate/secrets:ro"]

  producer:
    image: quorate/quorate:0.2.0
    command: [submit, letters, --batch, --watch, --template, '{"text":"{item}"}',
              alpha, beta, gamma, delta, epsilon, zeta, eta, theta, iota, kappa,
              lambda, mu, nu, xi, omicron, pi, rho, sigma, tau, upsilon]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 128m
    depends_on: *after-queue
    environment: *client-env
    volumes: ["secrets:/run/quorate/secrets:ro"]

volumes:
  secrets:
  data-1:
  data-2:
  data-3:
