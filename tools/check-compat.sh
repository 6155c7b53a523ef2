#!/usr/bin/env bash
# check-compat.sh QUORATE: fails if this binary, the programs beside it, the .proto files or the Python package break a user of the release.
# check-compat.sh QUORATE --record SOURCE: makes this binary and its source tree the release.
# Exits with 116 if a program is missing. See tests/compat/README.md.
set -euo pipefail
[ $# != 0 ] || { echo "usage: ${0##*/} QUORATE [--record SOURCE]" >&2; exit 2; }
root=$(realpath "$(dirname "$0")/..")
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$root/target}")
"$root/tools/find-venv.sh" "$target/python" "$root/tests/compat/requirements.txt"
buf=$("$root/tools/find-program.sh" buf)
export PATH=${buf%/*}:$PATH BUF_CACHE_DIR=$target/compat/buf-cache

export PYTHONPATH=$root/tests/compat PYTHONDONTWRITEBYTECODE=1
"$target/python/bin/python" -m programs "$@"
QUORATE=$(realpath --no-symlinks "$1") "$target/python/bin/python" -m unittest --quiet test_programs
