#!/usr/bin/env bash
# Installs the Rust that builds releases and checks other systems, and prints the directory of its programs.
# The version is fixed, because the programs of a release depend on it. This Rust needs none of the C compilers that it would bring.
set -euo pipefail
version=1.94.0
targets=(x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu aarch64-apple-darwin x86_64-pc-windows-msvc)
packages=("rust=$version")
for target in "${targets[@]}"; do packages+=("rust-std-$target=$version"); done
exec "$(dirname "$0")/install-conda.sh" cross-rust --no-deps "${packages[@]}"
