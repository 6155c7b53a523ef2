#!/usr/bin/env bash
# Builds two example images from programs of this host (run `make images` first):
#   example/worker:0.2.0    a shell script, with the binary of quorate/quorate
#   example/capitals:0.2.0  a small HTTP server without any code for Quorate
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
build() { ../images/docker-build --tag "$1" --file "$2" "$context"; }

../images/pack-host-files.sh "$context/rootfs.tar" \
    "$(command -v sh)=/bin/sh" "$(command -v sed)=/bin/sed" "$(command -v tr)=/bin/tr" worker.sh=/worker.sh worker.sh=/worker
build example/worker:0.2.0 Dockerfile

# The directory of the perl core modules, with the path at which perl of this host expects it.
perl_base=$(perl -e 'use IO::Socket::INET; print $INC{"strict.pm"} =~ s{/strict\.pm$}{}r')
../images/pack-host-files.sh "$context/rootfs.tar" "$(command -v perl)=/usr/bin/perl" "$perl_base" serve.pl=/serve.pl
build example/capitals:0.2.0 Dockerfile.beside
