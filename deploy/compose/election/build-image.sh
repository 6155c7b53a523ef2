#!/usr/bin/env bash
# Builds example/elected:0.2.0 from perl of this host, and example/pause:0.2.0.
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
perl_base=$(perl -e 'use IO::Socket::INET; print $INC{"strict.pm"} =~ s{/strict\.pm$}{}r')
../../images/pack-host-files.sh "$context/rootfs.tar" "$(command -v perl)=/usr/bin/perl" "$perl_base" app.pl=/app.pl
mkdir "$context/shared"
touch "$context/shared/.keep"
../../images/docker-build --tag example/elected:0.2.0 --file Dockerfile "$context"
../pause/build-image.sh
