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
  # A Mac runs no daemon, so this job has the client's own tests. The job `test` runs the same code against clusters.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo clippy --locked --package shoal-portable -- -D warnings
      - run: cargo test --locked --lib --package shoal-client --package shoal-tree --package shoal-atomic-file
      - name: The client starts, and reads a Compose file
        run: |
          echo 'services: {web: {image: nginx}}' >"$RUNNER_TEMP/compose.yaml"
          cargo run --locked --package shoal-portable -- stack config --compose-file "$RUNNER_TEMP/compose.yaml"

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
