#!/usr/bin/env bash
# find-venv.sh VENV REQUIREMENTS [full]: exits with 116 unless install-venv.sh has put these packages into this Python environment.
set -euo pipefail
[ -x "$1/bin/python" ] && [ -f "$1/requirements.txt" ] && ! grep -qvxFf "$1/requirements.txt" "$2" && exit
echo "the Python environment $1 is missing or out of date; run make setup${3:+ FULL=1}" >&2
exit 116
