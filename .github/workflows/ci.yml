name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests build the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy, rustfmt
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/clients/programs/go/go.mod
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # The tests install packages, and make namespaces and cgroups.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run

  release:
    if: startsWith(github.ref, 'refs/tags/')
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: llvm-tools
      - uses: azure/setup-helm@v4
      - run: scripts/release.sh
      - run: scripts/release/package-container.sh
      - uses: actions/upload-artifact@v4
        with:
          name: millrace-${{ runner.arch }}
          path: target/dist
