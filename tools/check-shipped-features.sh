#!/usr/bin/env bash
# Compiles the shipped programs and libraries with the features that they ship with. All other builds of the tests have the test hooks.
# Each warning is an error.
set -euo pipefail
cd "$(dirname "$0")/.."
check() {
    output=$(${CARGO:-cargo} check --locked --message-format short "$@" 2>&1) || { echo "$output" >&2; exit 1; }
    if grep -E '(^|: )warning' <<< "$output" | grep -v 'spurious network' >&2; then exit 1; fi
}
# The default members, as `cargo build --release` and `make images` build them. The command line turns on the features
# that the programs of the patterns need.
check
# The libraries, as `cargo add` selects them. `make features` checks all other combinations.
check -p quorate-leader-election -p quorate-work-queue -p quorate-scatter-gather
if ${CARGO:-cargo} tree --locked --edges normal,build --format '{p} {f}' | grep -E 'planted-bugs|next-level|simulation' >&2; then
    echo 'a shipped program has test hooks; only the crate of the tests may turn on these features' >&2
    exit 1
fi
