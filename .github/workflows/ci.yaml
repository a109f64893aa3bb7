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
    uses: ./.github/workflows/run.yaml
    with: {command: bash .ci/run}
  release:
    if: github.event_name == 'workflow_dispatch'
    uses: ./.github/workflows/run.yaml
    with: {command: "cargo xtask release --arch amd64,arm64"}
