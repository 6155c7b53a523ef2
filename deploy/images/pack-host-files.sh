#!/usr/bin/env bash
# pack-host-files.sh TAR FILE[=PATH]…: packs programs, files and directories of this host as the root file system of an image, with
# the shared libraries that the programs need. This is for examples that must work without a registry.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: ${0##*/} TAR FILE[=PATH]…" >&2; exit 2; }
out=$1
shift
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

add() { # add FILE PATH
    install -D -m "$([ -x "$1" ] && echo 0755 || echo 0644)" "$1" "$root/$2"
}
for item in "$@"; do
    file=${item%%=*}
    path=${item#*=}
    [ -e "$file" ] || { echo "$file is not on this host" >&2; exit 69; }
    if [ -d "$file" ]; then
        mkdir -p "$root/$path"
        cp -rL "$file/." "$root/$path"
        # Modules that are shared objects need libraries too.
        mapfile -t programs < <(find "$root/$path" -name '*.so')
    else
        add "$file" "$path"
        programs=("$file")
    fi
    # ldd prints `name => /path (address)` or `/path (address)`, and nothing for a script or a static program.
    while read -r library; do
        [ -e "$root/$library" ] || add "$library" "$library"
    done < <(ldd "${programs[@]}" 2> /dev/null | grep -E '=>|^\s+/' | grep -oE '/[^ ]+' | sort -u)
done
mkdir -p "$root/etc" "$root/tmp"
printf 'hosts: files dns\n' > "$root/etc/nsswitch.conf"
printf 'root:x:0:0:root:/:/nonexistent\nquorate:x:65532:65532:quorate:/tmp:/nonexistent\n' > "$root/etc/passwd"
# mktemp closes its directory to other users, and the driver vfs of Podman keeps that mode.
chmod 755 "$root"
chmod 1777 "$root/tmp"
tar --sort=name --format=gnu --mtime=@0 --numeric-owner --owner=0 --group=0 -C "$root" -cf "$out" .
