name: push

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        targets:
          - lint apidiff cross
          - test
          - race
          - test-386
          - checkptr
          - test-stored test-names
          - test/catalog
          - test/otel test/prometheus test/system/alerts test/system/docs
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # apidiff needs the history and the tags
      - run: .ci/baseline # fails where apidiff would skip
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - name: install PostgreSQL # the tests start their own server
        if: contains(matrix.targets, 'catalog') || contains(matrix.targets, 'docs')
        run: ls /usr/lib/postgresql/*/bin/initdb || { sudo apt-get update && sudo apt-get install -y postgresql; }
      - run: sudo .ci/install-promtool
        if: contains(matrix.targets, 'alerts')
      - run: make ${{ matrix.targets }}

  rolls:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build earlier releases
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: sudo .ci/baseline # fails where the tests would skip
      - run: sudo env "PATH=$PATH" make test-rolls # root may create the namespaces of the hosts
