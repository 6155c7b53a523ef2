#!/usr/bin/env bash
# install-debian.sh PROGRAM PACKAGE…: installs packages with apt-get if this host lacks the program. It runs unattended.
# Exits with 69 if the program is still missing.
set -euo pipefail
program=$1
shift
if ! command -v "$program" > /dev/null && [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; then
    install() { DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@"; }
    # Perhaps only the list of packages is missing or old, as in a fresh container.
    { install "$@" || { apt-get update && install "$@"; } || true; } < /dev/null >&2
fi
command -v "$program" > /dev/null || { echo "$program is missing; install it, for example with: sudo apt-get install $*" >&2; exit 69; }
