#!/usr/bin/env bash
# check-dashboard.sh QUORATE [TEST…]: tests the dashboard of this binary in Chromium. SCREENSHOTS=DIR keeps a picture of each page.
# Exits with 116 unless `make setup FULL=1` has installed its programs.
set -euo pipefail
here=$(cd "$(dirname "$0")/../tests/browser" && pwd)
QUORATE=$(realpath "$1")
export QUORATE

command -v chromedriver > /dev/null || { echo 'chromedriver is missing; run make setup FULL=1' >&2; exit 116; }
NGINX_PROGRAM=$("$here/../../tools/find-program.sh" nginx)
export NGINX_PROGRAM
# With its own directory, this build never waits for one of the workspace.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$here/../../target}/browser
exec ${CARGO:-cargo} test --locked --manifest-path "$here/Cargo.toml" -- "${@:2}"
