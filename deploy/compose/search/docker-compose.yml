# Full-text search over three shards with two replicas each. Every leaf shares a network namespace with its gate. It listens
# on localhost and contains no code for tokens or scatter/gather.
#
#   make images && deploy/compose/search/build-image.sh && docker-compose -f deploy/compose/search/docker-compose.yml up
#
# `client` queries the root on localhost until the response is complete, prints it, and exits with 0. Afterwards
#
#   docker-compose -f deploy/compose/search/docker-compose.yml kill leaf-0-a
#   docker-compose -f deploy/compose/search/docker-compose.yml run --rm client
#
# still prints a complete response. If leaf-0-b is killed too, the response is partial and the exit code is 1.

x-part: &part
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 64
  mem_limit: 256m
  restart: unless-stopped

# A container gets a new network when it restarts, and those that have joined the old one lose theirs. An idle container
# therefore owns each shared network.
x-pod: &pod
  <<: *part
  image: example/pause:0.2.0

x-gate: &gate
  <<: *part
  image: quorate/scatter-gather:0.2.0
  command: [sidecar]
  environment:
    QUORATE_LISTEN: 0.0.0.0:7073
    QUORATE_TOKEN_FILE: /run/quorate/secrets/token
    QUORATE_UPSTREAM: http://127.0.0.1:8080
  depends_on:
    certs: { condition: service_completed_successfully }
  volumes: ["secrets:/run/quorate/secrets:ro"]

x-leaf: &leaf
  <<: *part
  image: example/search:0.2.0
  # The searched documents: the documentation of this host.
  volumes: ["/usr/share/doc:/usr/share/doc:ro"]

services:
  certs:
    image: quorate/quorate:0.2.0
    command: [cluster, certs, --dir, /var/lib/quorate, --cluster, compose, --nodes, "1", --host, root]
    read_only: true
    cap_drop: [ALL]
    network_mode: none
    volumes: ["secrets:/var/lib/quorate"]

  pod-root:
    <<: *pod
  root:
    <<: *part
    image: quorate/scatter-gather:0.2.0
    command: [serve]
    network_mode: service:pod-root
    environment:
      QUORATE_FANOUTS_FILE: /etc/quorate/fanouts.json
      # The token for the gates.
      QUORATE_SERVERS_TOKEN_FILE: /run/quorate/secrets/token
    depends_on:
      gate-0-a: { condition: service_healthy }
      gate-0-b: { condition: service_healthy }
      gate-1-a: { condition: service_healthy }
      gate-1-b: { condition: service_healthy }
      gate-2-a: { condition: service_healthy }
      gate-2-b: { condition: service_healthy }
    volumes: ["secrets:/run/quorate/secrets:ro", "./fanouts.json:/etc/quorate/fanouts.json:ro"]

  client:
    <<: *part
    image: quorate/quorate:0.2.0
    command: [scatter, query, search, '{"q":"license","k":5}']
    network_mode: service:pod-root
    # The response is partial while a leaf is still reading its documents.
    restart: on-failure
    environment: { QUORATE_SERVERS: "http://127.0.0.1:7073" }
    depends_on:
      root: { condition: service_healthy }

  pod-0-a:
    <<: *pod
  gate-0-a:
    <<: *gate
    network_mode: service:pod-0-a
  leaf-0-a:
    <<: *leaf
    network_mode: service:pod-0-a
    command: [--leaf, "127.0.0.1:8080", --shard, "0"]

  pod-0-b:
    <<: *pod
  gate-0-b:
    <<: *gate
    network_mode: service:pod-0-b
  leaf-0-b:
    <<: *leaf
    network_mode: service:pod-0-b
    command: [--leaf, "127.0.0.1:8080", --shard, "0"]

  pod-1-a:
    <<: *pod
  gate-1-a:
    <<: *gate
    network_mode: service:pod-1-a
  leaf-1-a:
    <<: *leaf
    network_mode: service:pod-1-a
    command: [--leaf, "127.0.0.1:8080", --shard, "1"]

  pod-1-b:
    <<: *pod
  gate-1-b:
    <<: *gate
    network_mode: service:pod-1-b
  leaf-1-b:
    <<: *leaf
    network_mode: service:pod-1-b
    command: [--leaf, "127.0.0.1:8080", --shard, "1"]

  pod-2-a:
    <<: *pod
  gate-2-a:
    <<: *gate
    network_mode: service:pod-2-a
  leaf-2-a:
    <<: *leaf
    network_mode: service:pod-2-a
    command: [--leaf, "127.0.0.1:8080", --shard, "2"]

  pod-2-b:
    <<: *pod
  gate-2-b:
    <<: *gate
    network_mode: service:pod-2-b
  leaf-2-b:
    <<: *leaf
    network_mode: service:pod-2-b
    command: [--leaf, "127.0.0.1:8080", --shard, "2"]

volumes:
  secrets:
