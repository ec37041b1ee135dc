name: Nightly

# The test suites that `.ci/run` has no time for, each on a machine of its own.
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  lane:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # c900aa98, c8fa9f85 and 4b8112fa2 are 0.1.0, 0.2.0 and 0.3.0, from which every version upgrades.
        lane: [ci, long, clients, soak, endurance, upgrade c900aa98, upgrade c8fa9f85, upgrade 4b8112fa2, model-check, simulate 60, rollouts 100, guest, cross, fuzz 5, mutants 240]
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes: [/tmp, /var/tmp]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - run: cargo xtask ${{ matrix.lane }}
