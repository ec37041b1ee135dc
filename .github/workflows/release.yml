name: Release

# A tag `vVERSION` publishes that version. docs/contributing/releases.md says how to make the key.
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# Both are compiled into the client.
env:
  SHOAL_RELEASE_KEY: ${{ vars.SHOAL_RELEASE_KEY }}
  SHOAL_RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: The tag is the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: The repository's variable SHOAL_RELEASE_KEY is a public key of minisign
        run: '[[ $SHOAL_RELEASE_KEY =~ ^RW[A-Za-z0-9+/]{54}$ ]]'

  test:
    needs: check
    uses: ./.github/workflows/ci.yml

  # Each binary is built on its own kind of machine, so that it is run once before it is published.
  build:
    needs: check
    strategy:
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04, container: "rust:1-bookworm" }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm, container: "rust:1-bookworm" }
          - { platform: macos-amd64, runner: macos-15-intel, container: "" }
          - { platform: macos-arm64, runner: macos-15, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - run: rustup toolchain install
      - run: cargo xtask web
      - run: cargo xtask build ${{ matrix.platform }}
      - run: for binary in target/binaries/*; do "$binary" --version; done
      - uses: actions/upload-artifact@v6
        with:
          name: binary-${{ matrix.platform }}
          path: target/binaries/
          if-no-files-found: error

  package:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/download-artifact@v7
        with:
          pattern: binary-*
          merge-multiple: true
          path: target/binaries
      # Artifacts lose their modes.
      - run: chmod +x target/binaries/*
      - run: rustup toolchain install
      - run: cargo xtask package target/binaries/*
      - uses: actions/upload-artifact@v6
        with:
          name: package
          path: target/package/
          if-no-files-found: error

  # The only job that has the secret key or may write. It runs neither cargo nor npm, and so no code of a dependency.
  publish:
    needs: [test, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: package
          path: target/package
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq minisign
      - run: packaging/sign.sh target/package
        env:
          SHOAL_RELEASE_SECRET_KEY: ${{ secrets.SHOAL_RELEASE_SECRET_KEY }}
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$GITHUB_REF_NAME" target/package/* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --prerelease="$IS_PRERELEASE" --title "Shoal ${GITHUB_REF_NAME#v}" --notes-file - <<END
          Install it on Linux or macOS:

              curl -fsSL $SHOAL_RELEASE_URL/install.sh | sh

          Check files that you have downloaded by hand:

              minisign -Vm SHA256SUMS -P $SHOAL_RELEASE_KEY
              shasum -a 256 --check --ignore-missing SHA256SUMS

          [What has changed]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)
          END
