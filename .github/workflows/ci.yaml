name: CI
on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build the earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
      - run: sudo env "PATH=$PATH" .ci/run

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # the release
      packages: write # the image and the chart
      id-token: write # cosign's keyless signature
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - run: sudo env "PATH=$PATH" make dist IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}" DOWNLOADS="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download"
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
