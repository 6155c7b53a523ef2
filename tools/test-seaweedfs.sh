#!/usr/bin/env bash
# test-seaweedfs.sh [COMMAND…]: runs the tests of S3 against SeaweedFS instead of moto. Installs it below target with micromamba
# if `weed` is not in PATH. COMMAND runs the tests of cli/tests/cli; the default builds them with the release profile.
set -euo pipefail
cd "$(dirname "$0")/.."
prefix=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/seaweedfs")
PATH=$PATH:$prefix/bin
if ! command -v weed > /dev/null; then
    command -v micromamba > /dev/null || { echo 'weed is missing: put SeaweedFS in PATH, or install micromamba' >&2; exit 69; }
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge seaweedfs=4.18
fi
tools/install-venv.sh "${CARGO_TARGET_DIR:-target}/moto" tests/s3/requirements.txt
[ $# -gt 0 ] || set -- "${CARGO:-cargo}" test --release --workspace --all-features --test cli --
TEST_SEAWEEDFS=$(command -v weed) exec "$@" --include-ignored blobs::s3:: blobs::responses:: blobs::cleanup:: pipeline::watch_dir:: --skip stand_in
