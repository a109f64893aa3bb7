# Runs .ci/run for each change. Started by hand, it also runs `cargo xtask release`, and keeps its files.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # xtask installs packages of Debian 12. The tests create cgroups and containers, and load eBPF programs, which report
    # the process IDs of the host.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --pid=host
      # The containers of a test node cannot have their layers on an overlay.
      volumes: [/tmp, /var/lib]
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build the earlier releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Kubernetes, the tools and the compiled dependencies change seldom.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/pods-api
            ~/.cache/go-build
            ~/go/pkg/mod
            /usr/local/cargo/registry
          key: tools-${{ hashFiles('**/Cargo.lock', '**/go.sum', 'xtask/src/tools.rs', 'xtask/testnode/src/programs.rs', 'pods-api/tests/clients/twins/**') }}
          restore-keys: tools-
      - name: Let root use the checkout
        run: chown -R root .
      - name: Check and test
        run: bash .ci/run
      - name: Check and build a release
        if: github.event_name == 'workflow_dispatch'
        run: cargo xtask release --arch amd64,arm64
      - uses: actions/upload-artifact@v4
        if: github.event_name == 'workflow_dispatch'
        with:
          name: pods-api
          path: target/packages
          if-no-files-found: error
