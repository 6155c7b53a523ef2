#!/usr/bin/env bash
# Checks the workflows of GitHub with actionlint. Installs it if it is missing, and exits with 116 if that fails.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! command -v actionlint > /dev/null; then
    programs=$(tools/install-conda.sh actionlint actionlint=1.7) || exit 116
    PATH=$PATH:$programs
fi
actionlint .github/workflows/*.yml
