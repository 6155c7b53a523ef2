#!/usr/bin/env bash
# install-conda.sh NAME PACKAGE…: installs packages of conda-forge below target/tools, unless they are there, and prints the
# directory of their programs. Exits with 69 if that needs micromamba and this host lacks it.
set -euo pipefail
cd "$(dirname "$0")/.."
prefix=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/tools/$1
shift
mkdir -p "$(dirname "$prefix")"
exec 9> "$prefix.lock"
flock 9
# The list is written last, so that an interrupted installation is repeated.
if [ "$(cat "$prefix/packages" 2> /dev/null)" != "$*" ]; then
    command -v micromamba > /dev/null || { echo "$* is missing; install micromamba, which then installs it" >&2; exit 69; }
    rm -rf "$prefix"
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$@" >&2
    echo "$*" > "$prefix/packages"
fi
echo "$prefix/bin"
