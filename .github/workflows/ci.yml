# The stages of .ci/run. actionlint checks this file; it has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: .ci/run quick

  with-servers:
    name: ${{ matrix.stages }}
    strategy:
      fail-fast: false
      matrix:
        stages: [long, checks packages]
    runs-on: ubuntu-24.04
    container:
      image: node:20-bookworm # Debian, with a Node.js that the console's tools accept
      options: --privileged --init # tests mount small disks, and cut networks of their own
    timeout-minutes: 75
    steps:
      - run: apt-get update -qq && apt-get install -y -qq python3-venv
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # make check-release takes every release from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run install
      - run: .ci/run ${{ matrix.stages }}
        env:
          BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
