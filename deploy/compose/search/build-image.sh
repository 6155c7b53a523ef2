#!/usr/bin/env bash
# Builds example/search:0.2.0 from the example in this repository, and example/pause:0.2.0.
set -euo pipefail
cd "$(dirname "$0")/../../.."
search=${SEARCH:-${CARGO_TARGET_DIR:-target}/debug/search}
[ -x "$search" ] || "${CARGO:-cargo}" build -p search
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
deploy/images/pack-host-files.sh "$context/rootfs.tar" "$search=/search"
cp deploy/compose/search/Dockerfile "$context"
deploy/images/docker-build --tag example/search:0.2.0 "$context"
deploy/compose/pause/build-image.sh
