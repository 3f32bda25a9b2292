name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Every night, with the suites that are too slow for every change.
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    # .ci/run installs Debian packages, and some tests need root for network namespaces and mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the last release from history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      # The deployment tests take Helm and Kubernetes from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: ~/.cache/trireme
          key: tools-${{ hashFiles('Cargo.lock', '.ci/released', '.ci/setup', 'deploy/tests/support/tools.py') }}
      - run: .ci/run ${{ github.event_name == 'schedule' && '--all' || format('--since {0}', github.event.pull_request.base.sha || github.event.before) }}

  # Separate, because a new advisory can appear without any change here.
  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
