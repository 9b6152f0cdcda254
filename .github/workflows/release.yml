# Builds the files of a release, and installs them on a minimal Debian root. It publishes nothing: the files become an
# artifact of the run.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the packaging tools
        run: sudo apt-get -q update && sudo apt-get -q install -y buildah debian-archive-keyring debootstrap
      - name: Build
        run: deploy/release/build
      - name: Install and run
        run: sudo env PATH="$PATH" deploy/checks/packages --files target/release-files
      - uses: actions/upload-artifact@v4
        with:
          name: vltava-${{ runner.arch }}
          path: target/release-files
          if-no-files-found: error
