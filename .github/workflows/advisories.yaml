# A crate can get an advisory although no commit has changed it.
name: Advisories

on:
  schedule: [{cron: "17 4 * * 1"}]

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: cargo xtask release --only advisories
