# One durable node of the work queue, and a worker for the Node application in examples/node, which compresses files:
#
#   docker compose up --build
#   docker compose run --rm quorate submit files --glob 'in/**/*' --batch --watch
#
# docs/getting-started.md continues from here. deploy/compose has clusters of three nodes with TLS, and the other patterns.

x-restricted: &restricted
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# The names start with localhost, so that Docker never looks for these images on Docker Hub.
x-work-queue-image: &work-queue-image localhost/${COMPOSE_PROJECT_NAME:-quorate}/work-queue
x-client-image: &client-image localhost/${COMPOSE_PROJECT_NAME:-quorate}/client

x-client-env: &client-env
  QUORATE_SERVERS: http://queue:7072
  QUORATE_SERVERS_TOKEN_FILE: /secrets/token

services:
  # Creates the token at the first start, says how to sign in, and exits.
  setup:
    <<: *restricted
    image: *client-image
    build: { context: ., target: compose-client, args: [RUST_IMAGE, DEBIAN_IMAGE] }
    command: [prepare-volumes]
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    network_mode: none
    environment:
      DASHBOARD: http://127.0.0.1:${QUORATE_PORT:-7072}/ui
    volumes: ["secrets:/secrets", "blobs:/blobs", "work:/work"]

  queue:
    <<: *restricted
    image: *work-queue-image
    build: { context: ., target: work-queue, args: [RUST_IMAGE, DEBIAN_IMAGE] }
    restart: unless-stopped
    depends_on:
      setup: { condition: service_completed_successfully }
    environment:
      QUORATE_LISTEN: 0.0.0.0:7072
      QUORATE_TOKEN_FILE: /secrets/token
      # This port needs no token, so only the health check may reach it.
      QUORATE_OPS_LISTEN: 127.0.0.1:7172
      QUORATE_BLOBS: file:///blobs
      QUORATE_LOG_FORMAT: text
    # The API and the dashboard have no TLS here, so other hosts must not reach them.
    ports: ["127.0.0.1:${QUORATE_PORT:-7072}:7072"]
    volumes: ["data:/var/lib/quorate", "blobs:/blobs", "secrets:/secrets:ro"]

  # Leases jobs, puts their files into /work, calls the application, and stores its outputs.
  worker:
    <<: *restricted
    image: *work-queue-image
    pull_policy: never
    command: [work, files, --http, "http://application:8080/", --http-files, --work-dir, /work]
    restart: unless-stopped
    depends_on:
      queue: { condition: service_started }
      application: { condition: service_started }
    environment:
      <<: *client-env
      QUORATE_OPS_LISTEN: 127.0.0.1:7172
      QUORATE_BLOBS: file:///blobs
      QUORATE_LOG_FORMAT: text
    volumes: ["work:/work", "blobs:/blobs", "secrets:/secrets:ro"]

  # Your code. It needs neither the token nor the blob store.
  application:
    <<: *restricted
    build: { context: examples/node, args: [NODE_IMAGE] }
    restart: unless-stopped
    tmpfs: [/tmp]
    volumes: ["work:/work"]

  # The command line, for `docker compose run`. `--volume "$HOME/photos:/folder"` gives it another folder than the checkout.
  quorate:
    <<: *restricted
    image: *client-image
    pull_policy: never
    profiles: [client]
    entrypoint: [as-folder-owner, quorate]
    cap_add: [SETGID, SETUID]
    environment: *client-env
    working_dir: /folder
    tmpfs: [/tmp]
    volumes: [".:/folder", "secrets:/secrets:ro"]

volumes:
  blobs:
  data:
  secrets:
  work:
