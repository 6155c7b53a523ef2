#!/usr/bin/env bash
# build-commit.sh COMMIT DIR: builds `quorate` and the example `quickstart` of an earlier commit with their default features, and load.rs
# against its libraries, into DIR/COMMIT/bin. The sources stay in DIR/COMMIT/source. Programs that are up to date are not built again.
set -euo pipefail
here=$(dirname "$(realpath "$0")") commit=$1 dir=$(realpath --canonicalize-missing "$2")
source=$dir/$commit/source bin=$dir/$commit/bin programs=(quorate load quickstart)

if [ -x "$bin/quorate" ] && cmp --silent "$here/load.rs" "$bin/load.rs"; then
    exit
fi
if ! git -C "$here" cat-file -e "$commit^{commit}" 2> /dev/null; then
    echo "commit $commit is not in the history of this clone; run: git fetch --unshallow" >&2
    exit 116
fi

rm -rf "$source" "$bin" "$bin.new"
mkdir -p "$source" "$bin.new"
# Cargo notices a change only by the times of the files, so they must be newer than the previous build.
git -C "$here/../.." archive "$commit" | tar --extract --touch --directory "$source"

# As a program of the command line's crate, it needs no change of Cargo.lock.
install -D --mode 644 "$here/load.rs" "$source/cli/src/bin/load.rs"
cp "$here/load.rs" "$bin.new"
# The build runs protoc, and only that of the crate protobuf-build is sure to have the right version.
unset PROTOC
(cd "$source" && CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build --locked --keep-going --target-dir "$dir/build" --package quorate --package quickstart "${programs[@]/#/--bin=}")

for program in "${programs[@]}"; do
    cp "$dir/build/${CARGO_BUILD_TARGET:-}/debug/$program" "$bin.new"
done
mv "$bin.new" "$bin"
