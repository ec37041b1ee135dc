# shellcheck shell=bash
# What the scripts of the cases for ARM share.

# On an emulated CPU, each attempt delays what it waits for.
# shellcheck disable=SC2034 # `soon` reads it.
soon_pause=1
hushed() { "$@" >/dev/null 2>&1; }

failed=()

# A boot is slow, so the steps after a failed one run too. In a condition, bash would ignore the failures inside a step.
steps() {
    local name
    for name; do
        echo "guest: ${name//_/ } (at $SECONDS s)"
        "$name" &
        wait $! || { failed+=("$name") && echo "guest: FAILED: $name"; }
    done
}

# Ends the script, and shows what the daemons said last.
end_if_any_failed() {
    [ ${#failed[@]} != 0 ] || return 0
    tail -n 30 "$SHOAL_PLAYGROUND"/hosts/*/daemon.log || true
    echo "guest: FAILED: ${failed[*]}"
    exit 1
}

# `on HOST ARGUMENT…` uses the daemon of a host of the playground.
on() { shoal --host "unix://$SHOAL_PLAYGROUND/hosts/$1/run/shoal.sock" "${@:2}"; }

# `visit HOST ARGUMENT…` runs curl on a host of the playground.
visit() { shoal playground exec "$1" -- curl -fsS -m 20 "${@:2}"; }
