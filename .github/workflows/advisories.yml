# Checks the dependencies against the RustSec advisories. It runs daily too, because an advisory needs no commit.
name: advisories
on:
  push:
    branches: ["**"]
  pull_request:
  schedule:
    - cron: "41 4 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install
      - run: micromamba create -y -q -p target/cargo-deny --override-channels -c conda-forge cargo-deny=0.19.0
      - run: target/cargo-deny/bin/cargo-deny --locked check advisories
