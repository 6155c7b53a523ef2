#!/usr/bin/env bash
# test-seaweedfs.sh [COMMAND…]: runs the tests of S3 against SeaweedFS instead of moto. `make setup FULL=1` installs it.
# COMMAND runs the tests of cli/tests/cli; the default builds them with the release profile.
set -euo pipefail
cd "$(dirname "$0")/.."
weed=$(tools/find-program.sh weed) || exit 69
[ $# -gt 0 ] || set -- "${CARGO:-cargo}" test --release --workspace --all-features --test cli --
TEST_SEAWEEDFS=$weed exec "$@" --include-ignored blobs::s3:: blobs::responses:: blobs::cleanup:: pipeline::watch_dir:: --skip stand_in
