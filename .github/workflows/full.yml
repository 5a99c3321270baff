name: Full test

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # This tier installs Debian packages and creates namespaces as root.
    container:
      image: rust:1-bookworm
      options: --privileged --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the repository
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
      - run: cargo xtask test --full --yes
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-report-${{ matrix.runner }}
          path: |
            target/test-report.xml
            target/tmp/console
