#!/usr/bin/env bash
# find-program.sh NAME: prints the path of a program in PATH, or in a place where `make setup` puts it. Exits with 69 if it is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
command -v "$1" && exit
for dir in /usr/sbin /usr/lib/postgresql/*/bin /usr/pgsql-*/bin "$target/tools/$1/bin" target/packages/*/usr/{bin,sbin} \
    "${KUBE_TOOLS:-target/kube/tools}/bin"; do
    [ -x "$dir/$1" ] && echo "$(cd "$dir" && pwd)/$1" && exit
done
echo "$1 is missing; run make setup" >&2
exit 69
