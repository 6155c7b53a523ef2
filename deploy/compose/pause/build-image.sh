#!/usr/bin/env bash
# Builds example/pause:0.2.0 from `sleep` of this host.
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
../../images/pack-host-files.sh "$context/rootfs.tar" "$(command -v sleep)=/sleep"
../../images/docker-build --tag example/pause:0.2.0 --file Dockerfile "$context"
