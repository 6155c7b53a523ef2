#!/usr/bin/env bash
# unpack-debian-program.sh PROGRAM PACKAGE…: prints the path of a program for tests and examples. If this host lacks it, the first Debian package that
# contains it is unpacked below target, because an installation would start its server. Exits with 69 if that fails.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: ${0##*/} PROGRAM PACKAGE…" >&2; exit 2; }
program=$1
shift
dir=$(cd "$(dirname "$0")/.." && pwd)/target/packages/$program
PATH=$PATH:/usr/sbin:$dir/usr/bin:$dir/usr/sbin
command -v "$program" && exit

unpack() {
    for package; do
        apt-get download "$package" && dpkg-deb --extract "$package"_*.deb . && command -v "$program" && return
    done
    return 1
}
mkdir -p "$dir"
cd "$dir"
# The list of packages may be missing or old, as in a fresh container.
{ unpack "$@" || { apt-get update && unpack "$@"; } || true; } < /dev/null >&2
command -v "$program" || { echo "$program is missing; install it and try again" >&2; exit 69; }
