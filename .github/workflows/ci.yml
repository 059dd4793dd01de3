name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 200
    # The tests of the packages need mount namespaces, and the system test network namespaces.
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: taiki-e/install-action@v2
        with: { tool: cargo-nextest }
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ github.event_name == 'schedule' && 'full' || 'default' }}
          workspaces: |
            .
            integration/fuzz
      - if: github.event_name != 'schedule' && github.ref_type != 'tag'
        run: .ci/run
      - if: github.ref_type == 'tag'
        run: .ci/run --full
      - name: Run all tests with the seed ${{ github.run_id }}
        if: github.event_name == 'schedule'
        run: .ci/run --full --seed "$GITHUB_RUN_ID"
      # The cache would keep only parts of the programs that the tests have installed.
      - run: find target -mindepth 1 -maxdepth 1 -type d ! -name debug ! -name fast ! -name sim -exec rm -rf {} +

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # A program that is built on Debian 12 also runs on later systems.
    container: { image: "rust:1.100-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package keyway | sed 's/.*[#@]//')"
      - run: packaging/check
      - uses: actions/upload-artifact@v4
        with: { name: dist, path: target/dist, if-no-files-found: error }

  release:
    needs: [test, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: { name: dist, path: dist }
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Keyway ${GITHUB_REF_NAME#v}" --notes 'See CHANGELOG.md.' dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
