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

# Helm names the repository of a chart after the chart, and an image has that name too. So the chart needs a third level.
check_registry() {
    local meaning='the host and the namespace of the images in lowercase, such as ghcr.io/OWNER'
    require REGISTRY "$meaning"
    [[ $REGISTRY =~ ^(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+)(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)+$ ]] || fail "REGISTRY is invalid; set it to $meaning" 2
    [[ .${REGISTRY%%/*} != *.docker.io ]] || fail "Docker Hub has no paths such as $REGISTRY/charts/quorate; set REGISTRY to another host, such as ghcr.io/OWNER" 2
}

# pack_chart FROM TO: copies a packaged chart, and makes it name the images in REGISTRY, if that is set. The same chart and registry
# give the same bytes, and the same time of the file, which Helm puts into the manifest.
pack_chart() {
    local unpacked time=2000-01-01T00:00:00Z
    unpacked=$(mktemp -d)
    tar xzf "$1" -C "$unpacked"
    sed -i "s|^\( *quorate.dev/images:\).*|\1 \"${REGISTRY:-}\"|" "$unpacked/quorate/Chart.yaml"
    (cd "$unpacked" && find quorate -type f | LC_ALL=C sort \
        | tar c --files-from - --format gnu --mtime $time --mode 644 --owner 0 --group 0 --numeric-owner) | gzip --no-name > "$2"
    touch --date $time "$2"
    rm -rf "$unpacked"
}
