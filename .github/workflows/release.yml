# Builds the wheel and the image of a release, smoke-tests both, and keeps them as artifacts. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  schedule:
    - cron: "17 4 * * 1" # every week, so that a broken image shows before a release
  workflow_dispatch:

permissions:
  contents: read

jobs:
  wheel:
    name: the wheel and the source archive
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - name: Build the wheel, and try it in a bare container
        run: .ci/fresh-machine --wheel
      - name: The tag names the version
        if: github.ref_type == 'tag'
        run: test -f "dist/splitbrain-${GITHUB_REF_NAME#v}-py3-none-any.whl"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: wheel
          path: dist/
          if-no-files-found: error

  image:
    name: the image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - run: docker build --tag splitbrain --label "org.opencontainers.image.revision=$GITHUB_SHA" .
      - run: .ci/try-image splitbrain
      - name: Save it for docker load
        run: |
          docker save --output splitbrain-image.tar splitbrain
          gzip splitbrain-image.tar
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: image
          path: splitbrain-image.tar.gz
          if-no-files-found: error
