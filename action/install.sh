#!/usr/bin/env bash
# The action's first step. It installs the client of a release, if the release's key has signed it. See action.yml.
set -euo pipefail

fail() {
    echo "::error::$*"
    exit 1
}

# `is_signed FILE` checks FILE.minisig. Runners have OpenSSL and no minisign. After two bytes for the algorithm and eight for
# the key's id, minisign's key is a key of Ed25519, and its signature is one over the file's BLAKE2b.
is_signed() {
    { printf 'MCowBQYDK2VwAyEA' | base64 -d && base64 -d <<<"$INPUT_RELEASE_KEY" | tail -c +11; } >key.der &&
        sed -n 2p "$1.minisig" | base64 -d | tail -c +11 >signature &&
        openssl dgst -blake2b512 -binary "$1" >digest &&
        openssl pkeyutl -verify -rawin -pubin -keyform DER -inkey key.der -in digest -sigfile signature >/dev/null
}

[[ $INPUT_RELEASE_KEY =~ ^RW[A-Za-z0-9+/]{54}$ ]] || fail "the input release-key must be the key in the notes of Shoal's release"
version=${INPUT_VERSION:-$(sed -n 's/^version = "\(.*\)"$/\1/p' "$GITHUB_ACTION_PATH/../Cargo.toml")}
version=${version#v}
release=${INPUT_RELEASE_URL:-https://github.com/$ACTION_REPOSITORY/releases/download/v$version}

cd "$(mktemp -d "$RUNNER_TEMP/shoal.XXXXXX")"
for file in SHA256SUMS SHA256SUMS.minisig install.sh; do
    curl --fail --silent --show-error --location --retry 3 --output "$file" --url "$release/$file" ||
        fail "there is no $release/$file: check the input version"
done
is_signed SHA256SUMS || fail "the release is not signed with the input release-key, so nothing was installed"
grep -qxF "$(openssl dgst -sha256 -r install.sh | cut -d ' ' -f 1)  install.sh" SHA256SUMS ||
    fail "install.sh has a wrong checksum, so nothing was installed"
# An older release has a good signature too.
grep -qxF "version='$version'" install.sh || fail "$release does not have version $version, so nothing was installed"

# That script has the checksums of the archives.
PATH=$PWD/bin:$PATH sh install.sh "$PWD/bin" | grep -v '^Next:'
echo "$PWD/bin" >>"$GITHUB_PATH"
