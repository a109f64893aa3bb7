# Runs the slow tier of the tests.
name: Nightly

on:
  schedule: [{cron: "43 0 * * *"}]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow:
    uses: ./.github/workflows/run.yaml
    with: {command: CI=true cargo xtask test --tier slow}
