name: CI

on:
  push:
    branches: [main]
  pull_request:
  # release.yml runs it for a tag.
  workflow_call:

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
      - run: cargo clippy --locked --package shoal-portable --package shoal-xtask -- -D warnings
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
