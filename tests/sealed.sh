#!/bin/sh
# sealed.sh COMMAND… runs the command in a network namespace of its own, which has only loopback.
# No packet can leave it, and its ports are its own. So download what the command needs before.
#
# Cargo and nextest start every test and benchmark through this script: see .cargo/config.toml.
# xtask and npm do the same for those that cargo does not start.
set -eu
case $1 in
--if-test)
    # Cargo also uses its runner for `cargo run`. Only tests and benchmarks have a hash in their
    # names, and rustdoc calls all of its tests `rust_out`.
    shift
    case ${1##*/} in *-???????????????? | rust_out) ;; *) exec "$@" ;; esac
    # The workspace's only default member is shoal-cli, so that `cargo run` and `cargo build` work.
    if [ "${CARGO_PKG_NAME:-}" = shoal-cli ] && [ -z "${NEXTEST:-}" ]; then
        # shellcheck disable=SC2016 # The backticks are plain text.
        echo 'NOTE: plain `cargo test` runs only the few tests of shoal-cli, out of several thousand.
Run `cargo xtask fast` for the pure tests, or `sudo -E cargo xtask test` for those on real hosts.' >&2
    fi
    ;;
--inside)
    shift
    PATH=$PATH:/usr/sbin:/sbin ip link set lo up
    # The daemons behind these sockets would look names up in the machine's own network.
    for socket in /run/nscd/socket /run/systemd/resolve/io.systemd.Resolve /run/avahi-daemon/socket; do
        if [ -S $socket ]; then mount --bind /dev/null $socket; fi
    done
    exec "$@"
    ;;
esac

# Root can't create namespaces in a container without privileges.
if [ "$(id -u)" = 0 ]; then
    if [ -n "${SHOAL_UNSEALED:-}" ] && ! unshare --net --mount "$0" --inside true 2>/dev/null; then exec "$@"; fi
    exec unshare --net --mount "$0" --inside "$@"
fi

# A user namespace grants the capabilities for the set-up. The command keeps its user, and gets none of them.
as_user='unshare --map-current-user --keep-caps --net --mount'
if $as_user "$0" --inside true 2>/dev/null; then
    exec $as_user "$0" --inside setpriv --inh-caps=-all --ambient-caps=-all "$@"
fi
[ -z "${SHOAL_UNSEALED:-}" ] || exec "$@"
cat >&2 <<'END'
failed to close the network for the tests: that needs iproute2, and either root or user namespaces.
On Ubuntu, allow those with: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
The pure tests use only loopback, and can do without: run `cargo xtask fast`, or set SHOAL_UNSEALED=1
END
exit 1
