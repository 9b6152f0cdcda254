# Runs the long simulations with new seeds each night.
name: search
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: .ci/search --minutes 240
        env:
          CARGO_INCREMENTAL: "0"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failed seeds
          path: target/tmp/search
