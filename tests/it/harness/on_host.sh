# shellcheck shell=dash
# The beginning of every script of on_host.rs, after checks.sh. `$0` is shoal, and the arguments are
# the test's directory and the daemon's socket.
cd "$1" || exit; socket=$2; export SHOAL_HOST=unix://$2
shoal() { timeout 60 "$0" "$@"; }
# `inside 'SCRIPT' FLAGS…` runs a script in a new container.
inside() { script=$1; shift; shoal run --rm "$@" busybox sh -ec "$script"; }
idle() { name=$1; shift; shoal run -d --name "$name" "$@" busybox sleep 1000 >/dev/null; }
post() { curl -sS --fail-with-body --unix-socket "$socket" -H content-type:application/json -d "$2" "http://x$1"; }
# shellcheck disable=SC2034 # checks.sh reads it.
is_compares=words_and_errors
