name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: long tests
            command: IMDGO_NGINX=required make test-long
          - name: release checks # root may create the namespaces of the benchmarks
            command: sudo env "PATH=$PATH" make ci-release SKIP=fuzz # which has a job of its own
          - name: chaos # root may create the namespaces and disks of the real clusters
            command: sudo env "PATH=$PATH" make chaos CHAOS_TIME=30m CHAOS_SEED="${GITHUB_RUN_NUMBER}00000"
          - name: histories # with new seeds every night
            command: make histories HISTORIES_TIME=2h HISTORIES_SEED="$((300000 + GITHUB_RUN_NUMBER * 100000))"
          - name: soak
            command: IMDGO_SOAK=1 go test -v -timeout 1h -run '^TestSoak$' ./test/integration
          - name: fuzzing and vulnerabilities
            command: make -k vuln fuzz VULNDB= FUZZ_TIME=1m
          - name: other platforms
            command: make cross-vet
          - name: newest dependencies
            command: make test/compat/newest
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests need the history and the tags
      - run: .ci/baseline # fails where they would skip
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - name: install PostgreSQL # the tests start their own server
        if: matrix.name == 'long tests'
        run: ls /usr/lib/postgresql/*/bin/initdb || { sudo apt-get update && sudo apt-get install -y postgresql; }
      - run: sudo apt-get update && sudo apt-get install -y redis-server
        if: matrix.name == 'release checks'
      - run: sudo .ci/install-promtool
        if: matrix.name == 'long tests'
      - run: ${{ matrix.command }}

  # The README's two commands, as a user runs them.
  readme:
    name: ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
      - run: go run ./cmd/imdgo demo
      - run: go test ./...
        env:
          GOFLAGS: -timeout=30m # as in the Makefile
