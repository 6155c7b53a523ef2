# The transcoding pipeline: a film cut into chunks, transcoded by workers, joined and checked.
#
#   make images && deploy/compose/transcode/build-image.sh && docker-compose -f deploy/compose/transcode/docker-compose.yml up
#
# `film` creates a test film, has it transcoded, and compares the result with it. It exits with 0 if every check passed.
# It calls its sidecar on localhost and needs neither certificates nor tokens.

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

  worker:
    image: example/transcode:0.2.0
    entrypoint: [/quorate]
    command: [work, transcode, --progress-total, /frames, --work-dir, /work, --, /transcode, item]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 256
    mem_limit: 1g
    stop_grace_period: 30s
    restart: unless-stopped
    scale: 2
    depends_on: *after-queue
    environment:
      <<: *client-env
      QUORATE_OPS_LISTEN: 0.0.0.0:7172
      QUORATE_BLOBS: file:///blobs
      # The root file system is read-only, so temporary files are stored here too.
      TMPDIR: /work
    healthcheck: { test: [CMD, /quorate, healthcheck], interval: 5s, timeout: 4s, start_period: 30s }
    tmpfs: ["/work:uid=65532,gid=65532,mode=0700,size=512m"]
    volumes: ["blobs:/blobs", "secrets:/run/quorate/secrets:ro"]

  # A container gets a new network when it restarts, and those that have joined the old one lose theirs. An idle container
  # therefore owns the network of `film` and its sidecar.
  pod:
    image: example/pause:0.2.0
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped

  # The sidecar of `film`: one server on localhost, whatever happens to the cluster.
  sidecar:
    image: quorate/work-queue:0.2.0
    command: [sidecar]
    network_mode: service:pod
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    pids_limit: 64
    mem_limit: 128m
    restart: unless-stopped
    depends_on: *after-queue
    environment: *client-env
    volumes: ["secrets:/run/quorate/secrets:ro"]

  film:
    image: example/transcode:0.2.0
    command: [run, --no-compare, --output, /blobs/film.mp4]
    network_mode: service:pod
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 1g
    restart: on-failure:3
    depends_on:
      sidecar: { condition: service_healthy }
    environment:
      QUORATE_SERVERS: http://127.0.0.1:7072
      QUORATE_BLOBS: file:///blobs
    working_dir: /blobs
    tmpfs: ["/tmp:mode=1777,size=512m"]
    volumes: ["blobs:/blobs"]

volumes:
  secrets:
  blobs:
  data-1:
  data-2:
  data-3:
