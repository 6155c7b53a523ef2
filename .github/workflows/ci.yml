name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: "0"

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        target: ['test ALSO="lint deny"', e2e, portability]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # As root, the targets install the programs that they need.
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.target }}

  crates:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The crate raft has no protoc for Apple silicon.
      - uses: mamba-org/setup-micromamba@v2
        if: runner.os == 'macOS'
        with:
          environment-name: protoc
          create-args: --channel conda-forge libprotobuf=3.21
      - run: make test-crates
        shell: bash -el {0}
