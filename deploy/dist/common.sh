# shellcheck shell=bash disable=SC2034
# What the scripts of a release share. It changes to the top of the repository.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

TARGET=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
DIST=$TARGET/dist
VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
IMAGES=(leader-election work-queue scatter-gather quorate)
# The names of functions in the recorded profile depend on this list, because it decides the features of all crates.
PACKAGES=(-p quorate -p quorate-bench -p quorate-leader-election -p quorate-work-queue -p quorate-scatter-gather)
RECORDED_PROFILE=$TARGET/dist-profile/x86_64.proftext.gz

fail() { echo "$1" >&2; exit "${2:-1}"; }

# require VARIABLE MEANING
require() { [ -n "${!1:-}" ] || fail "$1 is not set; set it to $2" 2; }

# use PACKAGE=VERSION: puts the programs of a package of conda-forge on the PATH.
use() {
    local programs
    programs=$(tools/install-conda.sh "${1%%=*}" "$1")
    PATH=$programs:$PATH
}

# Selects the Rust of releases, and its tools for profiles.
use_rust() {
    local rust
    rust=$(tools/install-cross-rust.sh)
    export PATH=$rust:$PATH CARGO=$rust/cargo
    unset RUSTFLAGS CARGO_BUILD_TARGET
    use llvm-tools=21
}

# Puts cosign on the PATH. Its error for a key in the place of a path would contain the key.
check_key() {
    [[ $COSIGN_KEY != *BEGIN* ]] || fail 'COSIGN_KEY contains a key; set it to the path of its file, or to env://VARIABLE' 2
    use cosign=3.0
    cosign public-key --key "$COSIGN_KEY" > /dev/null || fail "the key cannot sign; check COSIGN_PASSWORD, and COSIGN_KEY, which is relative to $PWD"
}

require_release() {
    (cd "$DIST" 2> /dev/null && sha256sum --check --quiet SHA256SUMS) || fail "$DIST has no complete release; run make dist"
}
