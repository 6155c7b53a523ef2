#!/usr/bin/env bash
# find-program.sh NAME: prints the path of a program in PATH, or in a place where `make setup` puts it. Exits with 116 if it is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
try() { for dir; do [ ! -x "$dir/$name" ] || { echo "$(cd "$dir" && pwd)/$name"; exit; }; done; }
name=$1
# The copies below target come first, because that in PATH may have the wrong version.
try "$target/tools/$name/bin"
case $name in helm | kube* | etcd) try "${KUBE_TOOLS:-target/kube/tools}/bin" ;; esac
command -v "$name" && exit
try /usr/sbin /usr/lib/postgresql/*/bin /usr/pgsql-*/bin target/packages/*/usr/{bin,sbin}
echo "$1 is missing; run make setup, with FULL=1 for the longer tests" >&2
exit 116
