#!/usr/bin/env bash
# install-cargo-tool.sh NAME DIR: installs a subcommand of cargo, such as cargo-deny, into DIR/bin, unless it is there or in PATH.
# It is downloaded from conda-forge if this host has micromamba, and compiled otherwise.
set -euo pipefail
PATH=$PATH:$2/bin
have() { command -v "$1" > /dev/null; }
have "$1" || ! have micromamba || micromamba create --quiet --yes --prefix "$2" --channel conda-forge "$1" || true
have "$1" || ${CARGO:-cargo} install --locked --root "$2" "$1"
