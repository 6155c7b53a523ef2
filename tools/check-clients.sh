#!/usr/bin/env bash
# check-clients.sh QUORATE: generates clients for Go, Java and TypeScript from the OpenAPI documents of this binary, and uses them.
# check-clients.sh --install: installs the generators, compilers and libraries for that.
# Exits with 116 if one of them is missing.
set -euo pipefail
[ $# = 1 ] || { echo "usage: ${0##*/} QUORATE | --install" >&2; exit 2; }
root=$(realpath "$(dirname "$0")/..")
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$root/target}")
packages=(
    default-jdk-headless libhttpmime-java libjackson2-databind-java libjakarta-annotation-api-java libprotobuf-java
    golang-google-protobuf-dev protobuf-compiler protoc-gen-go
)
has_packages() { [ "$(dpkg-query --show --showformat '${db:Status-Status}\n' "${packages[@]}" 2> /dev/null | grep -cx installed)" = ${#packages[@]} ]; }

if [ "$1" = --install ]; then
    "$root/tools/install-venv.sh" "$target/clients" "$root/tests/clients/requirements.txt"
    "$root/tools/install-conda.sh" go go-nocgo=1.26.3
    "$root/tools/install-conda.sh" tsc typescript=5.9.3
    if ! has_packages && [ "$(id -u)" = 0 ]; then
        apt-get update >&2
        DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}" >&2
    fi
fi
has_packages || { echo "packages of Debian are missing; run: sudo apt-get install ${packages[*]}" >&2; exit 116; }
[ "$1" != --install ] || exit 0

"$root/tools/find-venv.sh" "$target/clients" "$root/tests/clients/requirements.txt" full
go=$("$root/tools/find-program.sh" go)
tsc=$("$root/tools/find-program.sh" tsc)
# The script `tsc` of conda-forge finds the compiler through CONDA_PREFIX.
export PATH=${go%/*}:${tsc%/*}:$PATH CONDA_PREFIX=${tsc%/bin/*} GOCACHE=$target/go-cache PYTHONDONTWRITEBYTECODE=1
"$target/clients/bin/python" "$root/tests/clients/generated.py" "$1"
