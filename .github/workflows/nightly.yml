# Runs each configuration under each fault type, on the simulated environment and on containers.
# `accept` holds the exit codes to accept: 0 if the guarantee must hold under that fault,
# 1 if a violation must be detected, and both if one is merely possible.
# Also runs examples/all-faults.toml (concurrent faults, with a recovery time limit),
# the tests that are too long for every commit (every product, `make torture` and `make mutants`),
# each product's official image, which must stay valid while a follower restarts,
# and the bug-finding benchmark, which fails on a false positive.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      time_limit:
        description: length of each run's main phase, in seconds
        default: "300"

permissions:
  contents: read

concurrency:
  group: nightly
  cancel-in-progress: false

jobs:
  run:
    name: ${{ matrix.environment }} · ${{ matrix.replication }} · ${{ matrix.case.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      max-parallel: 8
      matrix:
        environment: [sim, docker]
        replication: [quorum, sync, async]
        case:
          - name: partitions and clock skew
            flags: --nemesis partition,clock-skew --check linearizability,read-your-writes,monotonic-reads
            accept: { quorum: "0", sync: "0", async: "1" }
          - name: partition
            flags: --nemesis partition
            accept: { quorum: "0", sync: "0", async: "0 1" }
          - name: partition of the leader
            flags: --nemesis partition --target leader
            accept: { quorum: "0", sync: "0", async: "1" }
          - name: kill
            flags: --nemesis kill
            accept: { quorum: "0", sync: "0", async: "0 1" }
          - name: pause
            flags: --nemesis pause
            accept: { quorum: "0", sync: "0", async: "0 1" }
          - name: all together
            flags: --nemesis partition,kill,pause --combine
            accept: { quorum: "0", sync: "0", async: "0 1" }
          - name: sessions with tokens
            flags: --workload session --read session --nemesis partition
            accept: { quorum: "0", sync: "0", async: "0 1" }
          - name: sessions without tokens
            flags: --workload session --read follower --nemesis partition
            accept: { quorum: "1", sync: "0 1", async: "1" }
    env:
      TIME_LIMIT: ${{ inputs.time_limit || '300' }}
      SPLITBRAIN_SEED: ${{ github.run_number }}
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - name: Base image
        if: matrix.environment == 'docker'
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends mmdebstrap
          sudo .ci/base-image
      - uses: ./.github/actions/run
        with:
          name: ${{ matrix.environment }}-${{ matrix.replication }}-${{ matrix.case.name }}
          arguments: >-
            run --on ${{ matrix.environment }} --replication ${{ matrix.replication }} ${{ matrix.case.flags }}
            --time-limit ${{ env.TIME_LIMIT }}
          accept: ${{ matrix.case.accept[matrix.replication] }}
      - name: What the run left behind
        if: always() && matrix.environment == 'docker'
        run: splitbrain cleanup

  mixed:
    name: ${{ matrix.environment }} · everything at once
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        environment: [sim, docker]
    env:
      TIME_LIMIT: ${{ inputs.time_limit || '300' }}
      SPLITBRAIN_SEED: ${{ github.run_number }}
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - name: Base image
        if: matrix.environment == 'docker'
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends mmdebstrap
          sudo .ci/base-image
      - uses: ./.github/actions/run
        with:
          name: mixed-${{ matrix.environment }}
          arguments: run examples/all-faults.toml --on ${{ matrix.environment }} --time-limit ${{ env.TIME_LIMIT }}
          accept: "0"
      - name: What the run left behind
        if: always() && matrix.environment == 'docker'
        run: splitbrain cleanup

  seeds:
    name: sim · hunt · ${{ matrix.shard }} of 4
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    env:
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - uses: ./.github/actions/run
        with:
          name: seeds-${{ matrix.shard }}
          arguments: >-
            hunt --nodes 3 --heartbeat-ms 20 --election-timeout-ms 100 --wait-ms 300
            --time-limit 10m --shard ${{ matrix.shard }}/4
          accept: "0"

  products:
    name: all tests, with every product
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: .github/actions/install-micromamba.sh
      - run: sudo env "PATH=$PATH" PYTHON=python3 SPLITBRAIN_PRODUCTS=all bash .ci/run --all
      # The long tests with containers, which the job `torture` cannot run.
      - run: sudo env "PATH=$PATH" make torture ARGS=tests/system

  images:
    name: official image · ${{ matrix.product }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      max-parallel: 4
      matrix:
        product: [etcd, etcd@3.7, galera, kafka, mariadb, mongodb, mysql, mysql-group, nats, postgres, postgres@18, redis, zookeeper]
    env:
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - uses: ./.github/actions/run
        with:
          name: image-${{ strategy.job-index }}
          arguments: run ${{ matrix.product }} --image official --nemesis stop --target follower-1
          accept: "0"

  upgrade:
    name: etcd 3.6 to 3.7 · ${{ matrix.case.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        case:
          - name: partitions
            flags: --nemesis partition
          - name: crashes
            flags: --nemesis partition,kill,pause
    env:
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - uses: ./.github/actions/run
        with:
          name: upgrade-${{ matrix.case.name }}
          arguments: run etcd@3.6 --upgrade-to 3.7 ${{ matrix.case.flags }} --time-limit 120
          accept: "0"

  kubernetes:
    name: kubernetes · ${{ matrix.case.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        case:
          - name: registers
            flags: --read get
            accept: "0"
          - name: API servers under consistent lists
            flags: --read list --nemesis kill,pause --target one:apiserver
            accept: "0"
          - name: the leader of etcd
            flags: --nemesis kill,pause --target leader:etcd
            accept: "0"
          - name: watches
            flags: --workload watch
            accept: "0"
          - name: a killed manager
            flags: --workload pod-networks --nemesis kill --target lease-holder:manager --fault-duration 12 --rate 10
            accept: "0"
          - name: a paused manager
            flags: --workload pod-networks --nemesis pause --target lease-holder:manager --fault-duration 12 --rate 10
            accept: "0 1"
    env:
      NO_COLOR: "1"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: .github/actions/install-micromamba.sh
      - uses: ./.github/actions/run
        with:
          name: kubernetes-${{ matrix.case.name }}
          arguments: run kubernetes ${{ matrix.case.flags }} --time-limit 180
          accept: ${{ matrix.case.accept }}

  torture:
    name: the laws, on fresh random cases
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      DOCKER_HOST: "unix:///nonexistent"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: make torture ARGS="-n auto"

  mutants:
    name: a sample of mutants
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: make mutants

  bugs:
    name: benchmarks/bugs · ${{ matrix.mode }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        mode: [hunt, run, plans, correct]
    env:
      MODE: ${{ matrix.mode }}
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-python@a26af69be951a213d495a4c3e4e4022e16d87065 # v5.6.0
        with:
          python-version: "3.11"
      - run: make setup
      # Power loss and clock faults need root.
      - run: |
          set -o pipefail
          sudo env "PATH=$PATH" .venv/bin/python benchmarks/bugs/measure.py "$MODE" --seed "$GITHUB_RUN_NUMBER" |
            tee -a "$GITHUB_STEP_SUMMARY"

  summary:
    name: what is new
    needs: [run, mixed, seeds, images, upgrade, kubernetes]
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: ./.github/actions/summary
