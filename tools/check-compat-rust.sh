#!/usr/bin/env bash
# check-compat-rust.sh: documents the workspace with each warning as an error, and fails if a public item breaks a user of the release.
# check-compat-rust.sh --record: makes the workspace in the current directory the release.
# Exits with 116 without Python, or with an unknown version of rustdoc. See tests/compat/README.md.
set -euo pipefail

# Cargo runs this script as its rustdoc. Only rustdoc gets to use unstable options, so that nothing is compiled again.
if [ -n "${COMPAT_DOCUMENTS:-}" ]; then
    arguments=()
    while [ $# != 0 ]; do
        if [ "$1" = -o ]; then
            arguments+=(-o "$COMPAT_DOCUMENTS" -Z unstable-options --output-format json --document-hidden-items)
            shift
        else
            arguments+=("$1")
        fi
        shift
    done
    RUSTC_BOOTSTRAP=1 exec rustdoc "${arguments[@]}"
fi

script=$(realpath "$0")
root=${script%/*/*}
[ "${1:-}" = --record ] || cd "$root"
if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2> /dev/null; then
    echo 'Python 3.11 or newer is missing; run make setup' >&2
    exit 116
fi

documents=$(mktemp -d)
trap 'rm -r "$documents"' EXIT
# With a flag that differs in each run, Cargo never takes earlier documentation for the result.
COMPAT_DOCUMENTS=$documents RUSTDOC=$script RUSTDOCFLAGS="-D warnings --cfg run_${documents##*.}" \
    ${CARGO:-cargo} doc --workspace --all-features --no-deps
${CARGO:-cargo} metadata --no-deps --format-version 1 > "$documents/metadata"

export PYTHONPATH=$root/tests/compat PYTHONDONTWRITEBYTECODE=1
python3 -m rust "$documents/metadata" "$documents" "$@"
python3 -m unittest --quiet test_rust
