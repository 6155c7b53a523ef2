name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    environment: release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
        shell: bash
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Build scripts of dependencies run in this step, so it has no key.
      - run: sudo --preserve-env env "PATH=$PATH" make dist
        env:
          TAG: ${{ github.ref_name }}
      - run: sudo --preserve-env env "PATH=$PATH" make dist-test dist-scan deny ADVISORIES=required
      - run: sudo --preserve-env env "PATH=$PATH" make dist-sign
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # Each part has a job, so that one that has failed can be repeated alone.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    environment: release
    permissions:
      contents: write
    strategy:
      fail-fast: false
      matrix:
        part: [crates, wheels, images, chart, files]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
        shell: bash
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: target/dist
      - run: make publish
        env:
          PART: ${{ matrix.part }}
          CARGO_REGISTRY_TOKEN: ${{ matrix.part == 'crates' && secrets.CARGO_REGISTRY_TOKEN || '' }}
          TWINE_PASSWORD: ${{ matrix.part == 'wheels' && secrets.PYPI_TOKEN || '' }}
          GH_TOKEN: ${{ matrix.part == 'files' && github.token || '' }}
          REGISTRY: ${{ vars.REGISTRY }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ (matrix.part == 'images' || matrix.part == 'chart') && secrets.REGISTRY_PASSWORD || '' }}
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ matrix.part == 'images' && secrets.COSIGN_PRIVATE_KEY || '' }}
          COSIGN_PASSWORD: ${{ matrix.part == 'images' && secrets.COSIGN_PASSWORD || '' }}
