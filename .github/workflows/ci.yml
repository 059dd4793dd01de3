name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests of the packages need mount namespaces.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: taiki-e/install-action@v2
        with: { tool: cargo-nextest }
      - run: .ci/run

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # A program that is built on Debian 12 also runs on later systems.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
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
