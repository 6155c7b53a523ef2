#!/usr/bin/env bash
# lint-python.sh [--install]: checks the Python package and the scripts of this repository with ruff, and all but their tests with mypy.
# --install only installs these tools below target. The tests of Python share them. Exits with 116 if they cannot be installed.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/python

python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2> /dev/null || { echo 'install Python 3.11 or newer, with venv' >&2; exit 116; }
tools/install-venv.sh "$venv" clients/python/tests/requirements.txt
[ "${1:-}" != --install ] || exit 0

mapfile -t files < <(find tools deploy/dist tests/clients tests/compat tests/compose tests/guides tests/languages tests/leaves tests/limits tests/pipelines tests/sites tests/upgrade tests/kube examples/transcode/{kubernetes,tests} -name '*.py')
ruff=(--no-cache --quiet --line-length 120 --target-version py311 --config 'src = ["tests/clients", "tests/compat", "tests/compose", "tests/guides", "tests/leaves", "tests/limits", "tests/pipelines", "tests/sites", "tests/upgrade", "tests/kube"]')
"$venv/bin/ruff" format --check "${ruff[@]}" "${files[@]}"
"$venv/bin/ruff" check "${ruff[@]}" "${files[@]}"
printf '%s\n' "${files[@]}" | grep -v -e '/test_' -e '^tests/kube/' \
    | MYPYPATH=clients/python/src xargs "$venv/bin/mypy" --strict --python-version 3.11 --cache-dir "$venv/mypy"

cd clients/python
"$venv/bin/ruff" format --no-cache --check --quiet
"$venv/bin/ruff" check --no-cache --quiet
"$venv/bin/mypy" --cache-dir "$venv/mypy"
