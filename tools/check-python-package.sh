#!/usr/bin/env bash
# check-python-package.sh QUORATE VENV [TEST...]: installs the Python package and its tools into VENV, checks it, and tests it with this binary.
# Without Python, it only prints a note, unless the variable CI is set.
set -euo pipefail
quorate=$(realpath "$1") venv=$(realpath --canonicalize-missing "$2")
shift 2
cd "$(dirname "$0")/../clients/python"

if ! python3 -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 10))' 2> /dev/null; then
    echo 'not checked: the Python package; install Python 3.10 or newer, with venv' >&2
    exit ${CI:+1}
fi
../../tools/install-venv.sh "$venv" tests/requirements.txt
"$venv/bin/pip" install --quiet --disable-pip-version-check .

# Without a cache, each of the many processes would compile Django or Celery again.
export PYTHONPYCACHEPREFIX=$venv/pycache MYPY_CACHE_DIR=$venv/mypy
"$venv/bin/ruff" format --no-cache --check --quiet
"$venv/bin/ruff" check --no-cache --quiet
"$venv/bin/mypy"
cd tests
[ $# != 0 ] || set -- test_*.py
# The tests mostly wait, so several files run at the same time.
printf '%s\n' "$@" | QUORATE=$quorate xargs --max-procs 4 --max-args 1 "$venv/bin/python" -m unittest --quiet
