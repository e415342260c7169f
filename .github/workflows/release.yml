# Builds the files of a release for a tag such as v0.15.0, tries them, and attaches them to a draft release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag names the version
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: apt-get update && apt-get install -y --no-install-recommends python3-venv mmdebstrap fakechroot fakeroot umoci skopeo
      - run: packaging/build.sh
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/packages
          if-no-files-found: error
  check:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: files
      - name: Install the tools
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends debian-archive-keyring mmdebstrap umoci skopeo busybox-static cpio qemu-system-arm python3-venv
      - run: sudo packaging/check/x86_64.sh files
      - run: packaging/check/container.sh files
      - run: sudo packaging/check/aarch64.sh files
  publish:
    needs: check
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: files
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --title "muster ${GITHUB_REF_NAME#v}" files/*
        env:
          GH_TOKEN: ${{ github.token }}
