name: Tools
description: What xtask needs to install the programs that Debian does not have.

runs:
  using: composite
  steps:
    # Pebble and some of Docker's clients are built from their Go modules.
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false
    # For the dashboard and its linter.
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    # nextest, Traefik, restic and the linters come from conda-forge.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
