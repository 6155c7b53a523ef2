#!/usr/bin/env bash
# check-leaves.sh QUORATE [OPTION…]: compares this binary in front of shards of Meilisearch and Datasette with one whole server of each.
# The options are those of tests/leaves/equality.py. Exits with 116 unless `make setup FULL=1` has installed its programs.
set -euo pipefail
quorate=$(realpath "$1")
cd "$(dirname "$0")/.."
venv=${CARGO_TARGET_DIR:-target}/leaves

tools/find-venv.sh "$venv" tests/leaves/requirements.txt full
meilisearch=$(tools/find-program.sh meilisearch)

export PATH=${meilisearch%/*}:$PATH PYTHONPATH=tests/upgrade PYTHONDONTWRITEBYTECODE=1 no_proxy=127.0.0.1 NO_PROXY=127.0.0.1
exec "$venv/bin/python" tests/leaves/equality.py "$quorate" "${@:2}"
