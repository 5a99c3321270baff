name: Test

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs these tests first.
  workflow_call:

permissions:
  contents: read

jobs:
  # The runner's user is unprivileged, Ubuntu 24.04 restricts user namespaces, and CI=true makes a skipped test a failure.
  ubuntu:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - name: Test without access to sudo
        run: setpriv --no-new-privs cargo xtask test
      # After the tests, which install cargo-deny.
      - run: cargo xtask verify
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: test-report-ubuntu
          path: |
            target/test-report.xml
            target/tmp/console

  # A development platform only: the end-to-end suites inspect processes through /proc.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: false
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo check --all-targets --features e2e
      - run: cargo test --no-fail-fast
