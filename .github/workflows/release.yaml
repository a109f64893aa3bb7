# Builds, tests and publishes a tag. After a failure, run only the failed jobs again, so that they get the same files.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - name: Compare the tag with the version, and take its changelog
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::the tag of this commit must be v$version"; exit 1; }
          [ -n "$REGISTRY" ] || { echo "::error::set the variable REGISTRY to the host of GitHub's container registry"; exit 1; }
          awk -F '[ ,]' -v version="$version" '/^## / {found = $2 == version; next} found' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$version/docs/|g" >notes.md
          [ -s notes.md ] || { echo "::error::add $version to CHANGELOG.md"; exit 1; }
      - uses: actions/upload-artifact@v4
        with: {name: notes, path: notes.md}

  test:
    needs: version
    uses: ./.github/workflows/run.yaml
    with: {command: bash .ci/run}

  files:
    needs: version
    uses: ./.github/workflows/run.yaml
    with: {command: "cargo xtask release --arch amd64,arm64"}

  registry:
    needs: [test, files]
    runs-on: ubuntu-24.04
    permissions: {contents: read, packages: write}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - uses: actions/download-artifact@v4
        with: {name: pods-api, path: target/packages}
      - run: rustup default 1.95 && cargo xtask setup --for publish
      - name: Publish the image and the chart
        run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          cargo xtask publish "$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}"
        env:
          TOKEN: ${{ github.token }}

  release:
    needs: registry
    runs-on: ubuntu-24.04
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v4
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes/notes.md pods-api/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
