#!/usr/bin/env bash
# Builds example/nginx:0.2.0 from nginx of this host and the files in examples/nginx (run `make images` first).
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
example=../../../examples/nginx
nginx=$(../../../tools/unpack-debian-program.sh nginx nginx)
../../images/pack-host-files.sh "$context/rootfs.tar" "$nginx=/usr/sbin/nginx" \
    $example/nginx.conf=/etc/nginx/nginx.conf $example/adapters.toml=/etc/quorate/adapters.toml
../../images/docker-build --tag example/nginx:0.2.0 --file Dockerfile "$context"
