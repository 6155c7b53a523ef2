name: Weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

env:
  ADVISORIES: required
  CARGO_INCREMENTAL: "0"
  STRICT: "1"
  # The lints depend on the version.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # The parts of one job share a build.
        target:
          - soak-features-1 soak-features-2 soak-features-3 soak-features-4
          - soak-crates upgrade-test
          - soak-parsers
          - soak-queue-1 soak-queue-2 soak-queue-in-store soak-leases
          - soak-limits soak-queue-faults soak-other-faults soak-containers soak-sizes soak-kubernetes
          - soak-tests soak-films
          - install-test
          - deny
    steps:
      - uses: actions/checkout@v5
        with:
          # The test of upgrades builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
        shell: bash
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: sudo --preserve-env env "PATH=$PATH" make setup FULL=1
      - run: sudo --preserve-env env "PATH=$PATH" tools/run-steps.sh ${{ matrix.target }}
