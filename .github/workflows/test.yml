# For each push and pull request. GitHub sets CI=true, so a skipped test is a failure.
name: test
on:
  push:
    branches: ["**"]
  pull_request:
permissions:
  contents: read
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  # The README's second command, as an ordinary user on Ubuntu.
  short:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: ./test
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-short
          path: |
            target/interop/logs/**/*.log
            target/tmp/histories-*
  test:
    uses: ./.github/workflows/ci-run.yml
