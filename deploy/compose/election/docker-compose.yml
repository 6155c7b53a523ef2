# Three replicas of leader election, and an application in two instances, each with its sidecar in one network namespace:
#
#   make images && deploy/compose/election/build-image.sh && docker-compose -f deploy/compose/election/docker-compose.yml up
#
# Each instance calls only 127.0.0.1:7071 and needs neither certificates nor tokens. They lead one after the other, each
# with a higher fencing token, and exit with 0.

x-replica: &replica
  image: quorate/leader-election:0.2.0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 256
  mem_limit: 256m
  stop_grace_period: 20s
  restart: unless-stopped
  depends_on:
    certs: { condition: service_completed_successfully }

x-replica-env: &replica-env
  QUORATE_PEERS: 1=election-1:7271,2=election-2:7271,3=election-3:7271
  QUORATE_LISTEN: 0.0.0.0:7071
  QUORATE_PEER_LISTEN: 0.0.0.0:7271
  QUORATE_TOKEN_FILE: /run/quorate/secrets/token
  QUORATE_TLS_CERT: /run/quorate/secrets/api.crt
  QUORATE_TLS_KEY: /run/quorate/secrets/api.key
  QUORATE_PEER_TLS_CA: /run/quorate/secrets/ca.crt

x-client-env: &client-env
  QUORATE_SERVERS: https://election-1:7071,https://election-2:7071,https://election-3:7071
  QUORATE_SERVERS_CA: /run/quorate/secrets/ca.crt
  QUORATE_SERVERS_TOKEN_FILE: /run/quorate/secrets/token

x-after-election: &after-election
  election-1: { condition: service_healthy }
  election-2: { condition: service_healthy }
  election-3: { condition: service_healthy }

# A container gets a new network when it restarts, and those that have joined the old one lose theirs. An idle container
# therefore owns each shared network.
x-pod: &pod
  image: example/pause:0.2.0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-sidecar: &sidecar
  image: quorate/leader-election:0.2.0
  command: [sidecar]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 64
  mem_limit: 64m
  restart: unless-stopped
  depends_on: *after-election
  volumes: ["secrets:/run/quorate/secrets:ro"]

x-app: &app
  image: example/elected:0.2.0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 32
  mem_limit: 64m
  # An instance exits with an error if it loses its sidecar or its leadership, and then campaigns again.
  restart: on-failure
  volumes: ["shared:/shared"]

services:
  certs:
    image: quorate/quorate:0.2.0
    command: [cluster, certs, --dir, /var/lib/quorate, --cluster, compose, --nodes, "3", --host, election-1, --host, election-2, --host, election-3]
    read_only: true
    cap_drop: [ALL]
    network_mode: none
    volumes: ["secrets:/var/lib/quorate"]

  election-1:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 1
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-1.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-1.key
    volumes: ["data-1:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]
  election-2:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 2
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-2.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-2.key
    volumes: ["data-2:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]
  election-3:
    <<: *replica
    environment:
      <<: *replica-env
      QUORATE_NODE_ID: 3
      QUORATE_PEER_TLS_CERT: /run/quorate/secrets/node-3.crt
      QUORATE_PEER_TLS_KEY: /run/quorate/secrets/node-3.key
    volumes: ["data-3:/var/lib/quorate", "secrets:/run/quorate/secrets:ro"]

  pod-a:
    <<: *pod
  sidecar-a:
    <<: *sidecar
    network_mode: service:pod-a
    environment:
      <<: *client-env
      QUORATE_CANDIDATE_ID: app-a
  app-a:
    <<: *app
    network_mode: service:pod-a
    environment: { APP_NAME: app-a, LEDGER: /shared/ledger }
    depends_on:
      sidecar-a: { condition: service_healthy }

  pod-b:
    <<: *pod
  sidecar-b:
    <<: *sidecar
    network_mode: service:pod-b
    environment:
      <<: *client-env
      QUORATE_CANDIDATE_ID: app-b
  app-b:
    <<: *app
    network_mode: service:pod-b
    environment: { APP_NAME: app-b, LEDGER: /shared/ledger }
    depends_on:
      sidecar-b: { condition: service_healthy }

volumes:
  secrets:
  shared:
  data-1:
  data-2:
  data-3:
