#!/usr/bin/env bash
# Builds two example images from programs of this host (run `make images` first):
#   example/pipeline:0.2.0  words.toml with its commands, and the binary of quorate/quorate
#   example/s3:0.2.0        MinIO, which is installed below target with micromamba if it is not in PATH
set -euo pipefail
cd "$(dirname "$0")/../../.."
here=deploy/compose/pipeline
tools/install-minio.sh
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

programs=()
for program in sh cat split wc; do programs+=("$(command -v "$program")=/bin/$program"); done
deploy/images/pack-host-files.sh "$context/rootfs.tar" "${programs[@]}" "$here/words.toml=/words.toml" "$here/client.sh=/client.sh" \
    LICENSE-APACHE=/texts/apache.txt LICENSE-MIT=/texts/mit.txt
deploy/images/docker-build --tag example/pipeline:0.2.0 --file "$here/Dockerfile" "$context"

cp "$(tools/find-program.sh minio)" "$context/minio"
mkdir -p "$context/data/blobs"
deploy/images/docker-build --tag example/s3:0.2.0 --file "$here/Dockerfile.s3" "$context"
