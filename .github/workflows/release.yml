name: Release

on:
  push:
    tags: ["v*"]
  # A rehearsal: it needs no secret, and skips the job that uploads.
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0
  TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: deploy/dist/check
        env:
          REGISTRY: ${{ vars.REGISTRY }}

  ci:
    needs: check
    uses: ./.github/workflows/ci.yml

  # Build scripts of dependencies run in this job and in the next one, so these have no secrets.
  build:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: sudo --preserve-env env "PATH=$PATH" make dist
        env:
          REGISTRY: ${{ vars.REGISTRY }}
      - run: sudo --preserve-env env "PATH=$PATH" make dist-test dist-scan deny ADVISORIES=required
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  crates:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo publish --dry-run --locked --workspace

  # After a failure, "Re-run failed jobs" continues with the same files.
  publish:
    if: github.event_name == 'push'
    needs: [ci, build, crates]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    environment: release
    concurrency: publish-${{ github.ref }}
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - run: make dist-sign publish
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
          REGISTRY: ${{ vars.REGISTRY }}
          # Only GitHub's own registry gets the token of the workflow.
          REGISTRY_USER: ${{ vars.REGISTRY_USER || startsWith(vars.REGISTRY, 'ghcr.io/') && github.actor || '' }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || startsWith(vars.REGISTRY, 'ghcr.io/') && github.token || '' }}
          GH_TOKEN: ${{ github.token }}
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
