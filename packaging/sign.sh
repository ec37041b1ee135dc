#!/bin/sh
# `sign.sh DIR` signs DIR/SHA256SUMS with the minisign key whose text is in $SHOAL_RELEASE_SECRET_KEY.
# It fails unless $SHOAL_RELEASE_KEY, the public key that the clients were built with, accepts the signature.
set -eu
: "${SHOAL_RELEASE_SECRET_KEY:?}" "${SHOAL_RELEASE_KEY:?}" "${1:?}"
secret=$(mktemp)
trap 'rm -f "$secret"' EXIT
printf '%s\n' "$SHOAL_RELEASE_SECRET_KEY" >"$secret"
minisign -S -s "$secret" -m "$1/SHA256SUMS" </dev/null
minisign -V -P "$SHOAL_RELEASE_KEY" -m "$1/SHA256SUMS"
