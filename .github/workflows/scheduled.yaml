# The checks of the source that are too slow for each change or release.
name: Scheduled checks

on:
  schedule: [{cron: "17 2 * * 6"}]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/run.yaml
    with: {command: cargo xtask release --scheduled}
