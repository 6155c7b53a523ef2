# A pipeline over S3, on the cluster of the work queue example. Its workers share no directory.
#
#   make images && deploy/compose/pipeline/build-image.sh
#   docker-compose -f deploy/compose/work-queue/docker-compose.yml -f deploy/compose/pipeline/pipeline.yml up
#
# `producer` runs words.toml on two texts, and exits with 0 if the result is correct. For your own bucket, remove the service `s3`
# and change the variables below. Pass real credentials in a file (AWS_SHARED_CREDENTIALS_FILE).

x-s3-env: &s3-env
  QUORATE_BLOBS: s3://blobs/words
  AWS_ENDPOINT_URL: http://s3:9000
  AWS_ACCESS_KEY_ID: example
  AWS_SECRET_ACCESS_KEY: only-for-this-example

services:
  s3:
    image: example/s3:0.2.0
    command: [server, /data, --quiet, --certs-dir, /tmp/certs]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 1g
    restart: unless-stopped
    environment:
      HOME: /tmp
      MINIO_ROOT_USER: example
      MINIO_ROOT_PASSWORD: only-for-this-example
      MINIO_BROWSER: "off"
      MINIO_UPDATE: "off"
    tmpfs: ["/tmp:mode=1777,size=16m"]
    volumes: ["objects:/data"]

  # The leader deletes the files that are no longer used.
  queue-1: { environment: *s3-env }
  queue-2: { environment: *s3-env }
  queue-3: { environment: *s3-env }

  worker:
    image: example/pipeline:0.2.0
    command: [pipeline, work, /words.toml, --slots, "2", --work-dir, /work]
    depends_on:
      s3: { condition: service_started }
    environment: *s3-env

  producer:
    image: example/pipeline:0.2.0
    entrypoint: [/bin/sh]
    command: [/client.sh]
    depends_on:
      s3: { condition: service_started }
    environment: *s3-env

volumes:
  objects:
