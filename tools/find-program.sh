#!/usr/bin/env bash
# find-program.sh NAME: prints the path of a program in PATH, or in a place where `make setup` puts it. Exits with 69 if it is missing.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
# A copy below target/tools comes first, because that in PATH may have the wrong version.
[ ! -x "$target/tools/$1/bin/$1" ] && command -v "$1" && exit
for dir in "$target/tools/$1/bin" /usr/sbin /usr/lib/postgresql/*/bin /usr/pgsql-*/bin target/packages/*/usr/{bin,sbin} \
    "${KUBE_TOOLS:-target/kube/tools}/bin"; do
    [ -x "$dir/$1" ] && echo "$(cd "$dir" && pwd)/$1" && exit
done
echo "$1 is missing; run make setup" >&2
exit 69
