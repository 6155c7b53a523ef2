#!/usr/bin/env bash
# check-portability.sh [macos] [windows]: compiles the crates for these systems, by default both. Each warning is an error.
set -euo pipefail
cd "$(dirname "$0")/.."
rust=$(tools/install-cross-rust.sh)
out=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/portability
# `cargo check` links nothing, so the C code of dependencies needs no compiler or SDK of the other system.
export TARGET_CC=$PWD/tools/no-compiler.sh TARGET_AR=$PWD/tools/no-compiler.sh PATH=$rust:$PATH
unset RUSTFLAGS CARGO_BUILD_TARGET
crates=(-p quorate-core -p quorate-leader-election -p quorate-work-queue -p quorate-scatter-gather)

check() {
    local output
    output=$(cargo check --locked --target-dir "$out" --message-format short "$@" 2>&1) || { grep -v '^ *\(Checking\|Compiling\)' <<< "$output" >&2; exit 1; }
    if grep -E '(^|: )warning' <<< "$output" | grep -v 'spurious network' >&2; then exit 1; fi
}

[ $# -gt 0 ] || set -- macos windows
for system; do
    case $system in
        macos) check --target aarch64-apple-darwin "${crates[@]}" -p quorate --all-features ;;
        windows) check --target x86_64-pc-windows-msvc "${crates[@]}" ;;
        *) echo "there is no check for $system; name macos or windows" >&2; exit 2 ;;
    esac
    echo "ok: $system"
done
