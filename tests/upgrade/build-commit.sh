#!/usr/bin/env bash
# build-commit.sh COMMIT DIR [--clients|--server|--transcode]: builds `quorate` of an earlier commit, with its default features, into DIR/COMMIT/bin.
# With --clients, also builds the example `quickstart` of that commit, and load.rs against its libraries.
# With --server, builds only the program of the image work-queue, into DIR/COMMIT-server/bin.
# With --transcode, builds only the transcoder without its features, into DIR/COMMIT-transcode/bin.
# The sources stay in DIR/COMMIT/source. Programs that are up to date are not built again.
set -euo pipefail
here=$(dirname "$(realpath "$0")") commit=$1 dir=$(realpath --canonicalize-missing "$2") clients=${3:-}
name=$commit packages=(--package quorate) programs=(quorate)
if [ "$clients" = --server ]; then
    name=$commit-server packages=(--package quorate-work-queue --features server) programs=(quorate-work-queue) clients=
elif [ "$clients" = --transcode ]; then
    name=$commit-transcode packages=(--package transcode --no-default-features) programs=(transcode) clients=
fi
source=$dir/$name/source bin=$dir/$name/bin

if [ -x "$bin/${programs[0]}" ] && { [ -z "$clients" ] || cmp --silent "$here/load.rs" "$bin/load.rs"; }; then
    exit
fi
if ! git -C "$here" cat-file -e "$commit^{commit}" 2> /dev/null; then
    echo "commit $commit is not in the history of this clone; run: git fetch --unshallow" >&2
    exit 116
fi

rm -rf "$source" "$bin" "$bin.new"
mkdir -p "$source" "$bin.new"
# The commits share compiled dependencies, and their own crates have the same versions. Cargo tells those apart only by the
# times of their files, so each build needs files that are newer than the previous build.
git -C "$here/../.." archive "$commit" | tar --extract --touch --directory "$source"

if [ -n "$clients" ]; then
    # As a program of the command line's crate, it needs no change of Cargo.lock.
    install -D --mode 644 "$here/load.rs" "$source/cli/src/bin/load.rs"
    cp "$here/load.rs" "$bin.new"
    packages+=(--package quickstart) programs+=(load quickstart)
fi
# These commits run protoc, and only that of the crate protobuf-build is sure to have the right version.
unset PROTOC
(cd "$source" && CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build --locked --keep-going --target-dir "$dir/build" "${packages[@]}" "${programs[@]/#/--bin=}")

for program in "${programs[@]}"; do
    cp "$dir/build/${CARGO_BUILD_TARGET:-}/debug/$program" "$bin.new"
done
mv "$bin.new" "$bin"
