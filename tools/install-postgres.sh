#!/usr/bin/env bash
# Prints the directory with the programs of PostgreSQL, and installs them with apt-get if they are missing. It runs unattended.
# Exit codes: 0 if they are installed, and 69 if not.
set -euo pipefail

exit_if_found() {
  initdb=$("$(dirname "$0")/find-program.sh" initdb 2> /dev/null) || return 0
  dirname "$(readlink -f "$initdb")"
  exit 0
}

exit_if_found
if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  install() { DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql; }
  # Perhaps only the list of packages is missing or old, as in a fresh container.
  { install || { apt-get update && install; } || true; } </dev/null >&2
  exit_if_found
fi
echo "PostgreSQL is missing; install its server, for example with: sudo apt-get install postgresql" >&2
exit 69
