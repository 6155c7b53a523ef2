#!/usr/bin/env bash
# check-python-package.sh QUORATE VENV [TEST...]: builds the Python package into VENV, and tests it with this binary.
# TESTS=DIR takes the tests of another version.
# Exits with 116 if a program is missing.
set -euo pipefail
quorate=$(realpath "$1") venv=$(realpath --canonicalize-missing "$2")
shift 2
cd "$(dirname "$0")/../clients/python"

../../tools/find-venv.sh "$venv" tests/requirements.txt
"$venv/bin/pip" install --quiet --disable-pip-version-check --no-index --no-build-isolation .

# Without a cache, each of the many processes would compile Django or Celery again.
export PYTHONPYCACHEPREFIX=$venv/pycache
unset PYTHONDONTWRITEBYTECODE
cd "${TESTS:-tests}"
[ $# != 0 ] || set -- test_*.py
# The tests mostly wait, so several files run at the same time.
printf '%s\n' "$@" | QUORATE=$quorate xargs --max-procs 4 --max-args 1 "$venv/bin/python" -m unittest --quiet
