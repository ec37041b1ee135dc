name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's packages and root. They make namespaces, control groups and overlay mounts, and the last
    # can't be made on a container's own file system.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes: [/tmp, /var/tmp]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: .ci/run

  package:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: The tag is the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install && rustup target add aarch64-unknown-linux-gnu
      - run: cargo xtask package
      - uses: actions/upload-artifact@v6
        with:
          name: shoal-${{ github.ref_name }}
          path: target/package/
          if-no-files-found: error
