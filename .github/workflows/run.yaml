# Runs a command as root on Debian 12, for the other workflows. Keeps the files of a release if the command writes them.
name: Run

on:
  workflow_call:
    inputs:
      command: {type: string, required: true}
      # Files that are published must not depend on what an earlier run has left.
      cache: {type: boolean, default: true}

permissions:
  contents: read

jobs:
  run:
    runs-on: ${{ vars.RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 360
    # xtask installs packages of Debian 12. The tests create cgroups and containers, and load eBPF programs, which report
    # the process IDs of the host.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --pid=host
      # The containers of a test node cannot have their layers on an overlay.
      volumes: [/tmp, /var/lib, "/usr/local/lib:/runner/lib", "/usr/share:/runner/share"]
    steps:
      - name: Make room on a runner of GitHub
        if: runner.environment == 'github-hosted'
        run: rm -rf /runner/lib/android /runner/share/dotnet /runner/share/swift && df -h .
      - uses: actions/checkout@v7
        with:
          # The tests of upgrades build the last release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Kubernetes, the tools and the compiled dependencies change seldom.
      - uses: actions/cache@v6
        if: inputs.cache
        with:
          path: |
            ~/.cache/pods-api
            ~/.cache/go-build
            ~/go/pkg/mod
            /usr/local/cargo/registry
          key: tools-${{ hashFiles('**/Cargo.lock', '**/go.sum', 'xtask/src/tools.rs', 'xtask/testnode/src/programs.rs', 'pods-api/tests/clients/**', 'clients/go/**', 'examples/**/*.go') }}
          restore-keys: tools-
      - name: Let root use the checkout
        run: chown -R root .
      - run: bash -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
      - uses: actions/upload-artifact@v7
        if: hashFiles('target/packages/SHA256SUMS') != ''
        with:
          name: pods-api
          path: target/packages
