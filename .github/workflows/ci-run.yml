# Runs `.ci/run` for the other workflows.
name: ci-run
on:
  workflow_call:
    inputs:
      long-steps:
        description: Run only these steps, with --long
        type: string
        default: ""
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    # The tests install Debian's packages as root, mount small disks, and create network namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    timeout-minutes: ${{ inputs.long-steps && 360 || 120 }}
    steps:
      - name: Free the disk space of the runner's unused SDKs
        run: find /unused -mindepth 2 -delete && df -h .
      - uses: actions/checkout@v4
        with:
          # Some checks build or read earlier commits.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - name: Install what ./test needs to start
        run: |
          apt-get -q update && apt-get -q install -y python3-venv python3-dev
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: contains(inputs.long-steps, 'fuzz')
        run: rustup toolchain install nightly
      - name: .ci/run
        shell: bash
        env:
          STEPS: ${{ inputs.long-steps }}
        run: |
          flags=()
          for step in $STEPS; do flags+=(--only "$step"); done
          .ci/run ${STEPS:+--long --only tools} "${flags[@]}"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs ${{ inputs.long-steps || 'all' }}
          path: |
            interop/.cache/logs/**/*.log
            target/nextest/*/junit.xml
            target/tmp/histories-*
          include-hidden-files: true
