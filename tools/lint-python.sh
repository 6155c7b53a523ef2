#!/usr/bin/env bash
# lint-python.sh [--install]: checks the Python scripts of this repository with ruff, and all but their tests with mypy.
# --install only installs these tools below target. Without Python, it only prints a note, unless the variable CI is set.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/lint-python

if ! python3 -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 11))' 2> /dev/null; then
    echo 'not checked: the Python scripts; install Python 3.11 or newer, with venv' >&2
    exit ${CI:+1}
fi
"$venv/bin/pip" --version > /dev/null 2>&1 || python3 -m venv --clear "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check \
    --requirement clients/python/tests/requirements.txt --requirement tests/compat/requirements.txt
[ "${1:-}" != --install ] || exit 0

# The two exceptions are older than this check, and have no type annotations.
mapfile -t files < <(find tools deploy/dist tests/compat tests/limits tests/upgrade tests/kube examples/transcode/kubernetes -name '*.py' ! -name check-crates.py ! -name profile-jobs.py)
ruff=(--no-cache --quiet --line-length 120 --target-version py311 --config 'src = ["tests/compat", "tests/limits", "tests/upgrade", "tests/kube"]')
"$venv/bin/ruff" format --check "${ruff[@]}" "${files[@]}"
"$venv/bin/ruff" check "${ruff[@]}" "${files[@]}"
printf '%s\n' "${files[@]}" | grep -v -e '/test_' -e '^tests/kube/' \
    | MYPYPATH=clients/python/src xargs "$venv/bin/mypy" --strict --python-version 3.11 --cache-dir "$venv/mypy"
