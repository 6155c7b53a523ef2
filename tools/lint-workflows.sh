#!/usr/bin/env bash
# Checks the workflows of GitHub with actionlint. Without it and micromamba, this only prints a note, unless the variable CI is set.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! command -v actionlint > /dev/null; then
    programs=$(tools/install-conda.sh actionlint actionlint=1.7) || { echo 'not checked: the workflows' >&2; exit ${CI:+1}; }
    PATH=$PATH:$programs
fi
actionlint .github/workflows/*.yml
