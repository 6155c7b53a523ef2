#!/usr/bin/env bash
# check-rustdoc.sh [CARGO_OPTION…]: checks the documentation of the workspace, with each warning as an error, and writes no pages.
set -euo pipefail

# Cargo runs this script as its rustdoc. Only rustdoc gets to use unstable options, so that nothing is compiled again.
if [ -n "${IS_RUSTDOC:-}" ]; then
    RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --check --document-hidden-items
fi

script=$(realpath "$0")
cd "${script%/*/*}"
IS_RUSTDOC=1 RUSTDOC=$script RUSTDOCFLAGS='-D warnings' ${CARGO:-cargo} doc --locked --all-features --no-deps "${@:---workspace}"
