# Runs `./test --long` once a week. It is divided, because a job may take at most six hours.
# The step `search` has a nightly workflow of its own.
name: long
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - build unit
          - build interop
          - build examples python chart operations operator cluster peer threads
          - build upgrade canaries models
          - format manual lint features scripts dependencies macos arm fuzz
          - quick release pip
          - packages
    uses: ./.github/workflows/ci-run.yml
    with:
      long-steps: ${{ matrix.steps }}
