# The checks of .ci/run; the tests without Docker on every supported Python; the fast tier on macOS and ARM.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      products:
        description: run all tests, with these products in containers, such as kafka,redis
        default: all

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    name: with Docker and a browser
    runs-on: ubuntu-24.04
    timeout-minutes: 240 # for a manual run with every product
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: .github/actions/install-micromamba.sh
      # Root, because the base image is made by mmdebstrap and packages may be missing.
      - run: sudo env "PATH=$PATH" PYTHON=python3 "SPLITBRAIN_PRODUCTS=$PRODUCTS" bash .ci/run ${PRODUCTS:+--all}
        env:
          PRODUCTS: ${{ inputs.products }} # empty for a push or a pull request
      - name: What a failed test left behind
        if: failure()
        run: sudo chown -R "$(id -u)" . && .venv/bin/splitbrain cleanup

  pythons:
    name: Python ${{ matrix.python }}, without Docker
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13"]
    env:
      DOCKER_HOST: "unix:///nonexistent"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: ${{ matrix.python }}
      - run: make demo
      - run: make test test-all
      - name: Keep the demonstration's report
        if: always()
        uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: demo-python-${{ matrix.python }}
          # The run directories, which begin with their date; not the links to the latest, which would be followed.
          path: store/*/2*/
          if-no-files-found: ignore
          retention-days: 7

  platforms:
    name: the README's commands on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: make demo
      - run: make test
      - name: cleanup tells a live run from a dead one
        run: .venv/bin/pytest tests/slow/harness/environments/docker/test_pieces.py -k is_alive
