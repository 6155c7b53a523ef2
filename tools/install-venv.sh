#!/usr/bin/env bash
# install-venv.sh VENV REQUIREMENTS…: creates a Python environment with these packages, unless it has them already.
# Exits with 116 if that fails.
set -euo pipefail
venv=$1
shift
mkdir -p "$(dirname "$venv")"
exec 9> "$venv.lock"
flock 9
[ -x "$venv/bin/python" ] && cat "$@" | cmp -s - "$venv/requirements.txt" && exit
if ! { python3 -m venv --clear "$venv" && "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@/#/--requirement=}"; } >&2; then
    echo "cannot install $*; that needs Python 3.11 or newer with venv, and access to PyPI" >&2
    exit 116
fi
cat "$@" > "$venv/requirements.txt"
