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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
      - name: Test without access to sudo
        run: setpriv --no-new-privs cargo xtask test
      # After the tests, which install cargo-deny.
      - run: cargo xtask verify
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v4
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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo check --all-targets --features e2e
      - run: cargo test --no-fail-fast
