name: deep

# The checks that take too long for each change.
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: [fuzz, crash, servers, race, random-deep]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        id: go
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # the jobs would share one entry, though each compiles something else
      - uses: actions/cache@v4
        with:
          path: ~/.cache/go-build
          key: go-${{ matrix.target }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('go.sum', 'tools/go.sum', 'Makefile') }}
          restore-keys: go-${{ matrix.target }}-${{ steps.go.outputs.go-version }}-
      - run: go clean -testcache # reuse what was compiled, but run every test
      - run: make ${{ matrix.target }}
      - name: Keep the input that failed
        if: failure() && matrix.target == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz/"
