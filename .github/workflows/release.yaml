# Builds, tests and publishes a tag. After a failure, run only the failed jobs again, so that they get the same files.
# A manual run rehearses that: it publishes the image and the chart below a scratch name, and creates no release.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:
    inputs:
      scratch:
        description: The name below your account. Other bytes of the same version need a new name.
        default: scratch
        required: true

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - name: Compare the tag with the version, and take its changelog
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          [ "$GITHUB_EVENT_NAME" != push ] || [ "$GITHUB_REF_NAME" = "v$version" ] ||
            { echo "::error::the tag of this commit must be v$version"; exit 1; }
          [ -n "$REGISTRY" ] || { echo "::error::set the variable REGISTRY to the host of GitHub's container registry"; exit 1; }
          awk -F '[ ,]' -v version="$version" '/^## / {found = $2 == version; next} found' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$version/docs/|g" >notes.md
          [ -s notes.md ] || { echo "::error::add $version to CHANGELOG.md"; exit 1; }
      - uses: actions/upload-artifact@v7
        with: {name: notes, path: notes.md}

  test:
    needs: version
    uses: ./.github/workflows/run.yaml
    with: {command: bash .ci/run}

  slow:
    needs: version
    uses: ./.github/workflows/run.yaml
    with: {command: CI=true cargo xtask test --tier slow}

  files:
    needs: version
    uses: ./.github/workflows/run.yaml
    with: {command: "cargo xtask release --arch amd64,arm64", cache: false}

  registry:
    needs: [test, slow, files]
    runs-on: ubuntu-24.04
    permissions: {contents: read, packages: write, id-token: write, attestations: write}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      - uses: actions/download-artifact@v8
        with: {name: pods-api, path: target/packages}
      - run: rustup default 1.95 && cargo xtask setup --for publish
      - name: Publish the image and the chart
        id: publish
        shell: bash
        run: |
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          place=$REGISTRY/${GITHUB_REPOSITORY_OWNER,,}${SCRATCH:+/$SCRATCH}
          cargo xtask publish "$place" | tee published
          printf 'image=%s\ndigest=%s\n' "$place/pods-api" "$(sed -n 's/.*@sha256:/sha256:/p' published)" >>"$GITHUB_OUTPUT"
        env:
          TOKEN: ${{ github.token }}
          SCRATCH: ${{ inputs.scratch }}
      # In a private repository, only GitHub Enterprise has attestations.
      - uses: actions/attest-build-provenance@v4
        if: ${{ !github.event.repository.private }}
        with:
          subject-name: ${{ steps.publish.outputs.image }}
          subject-digest: ${{ steps.publish.outputs.digest }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v4
        if: ${{ !github.event.repository.private }}
        with: {subject-checksums: target/packages/SHA256SUMS}

  release:
    if: github.event_name == 'push'
    needs: registry
    runs-on: ubuntu-24.04
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v8
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes/notes.md pods-api/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
