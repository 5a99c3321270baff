# Pushing a tag such as v0.1.0 creates a draft release. A manual run only builds and tests the packages.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  full:
    uses: ./.github/workflows/full.yml

  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # Build on the oldest supported distribution, which determines the binary's minimum glibc version.
    container:
      image: rust:1-bookworm
      options: --privileged --init --shm-size=2g
      # Nested container storage does not work on overlayfs.
      volumes:
        - /var/lib/containers
    env:
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Mark the checkout as a safe Git directory
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install
      - name: Check that the tag matches the crate version
        if: github.ref_type == 'tag'
        run: test "v$(cargo pkgid -p hearth | sed 's/.*[#@]//')" = "$GITHUB_REF_NAME"
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - run: cargo xtask package --yes --test
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: package-${{ matrix.runner }}
          path: target/package
          if-no-files-found: error

  release:
    if: github.event_name == 'push'
    needs: [test, full, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          pattern: package-*
      - name: Merge the checksums of both architectures
        run: |
          mkdir release
          mv package-*/hearth* release
          cat package-*/SHA256SUMS > release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >
          gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag
          --title "Hearth ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md for the changes."
