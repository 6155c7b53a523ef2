#!/usr/bin/env bash
# run-s3-server.sh: runs the S3 server of the tests, tests/s3/server.py.
# Exits with 116 if a program is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/moto
cd tests/s3

../../tools/find-venv.sh "$venv" requirements.txt
no_proxy=127.0.0.1 NO_PROXY=127.0.0.1 exec "$venv/bin/python" -B server.py
