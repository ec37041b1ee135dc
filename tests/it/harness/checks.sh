# shellcheck shell=dash
# The functions that the shell scripts of all tests share. They must work in both dash and bash.
#
# A failed check ends the shell that it runs in. `set -e` would not do: it is off in a function that is called in a
# condition, or by `soon`. The checks are `is`, `has`, `lacks`, `refused`, `no_match`, `soon`, and whatever calls `fail`.
# To use one as a condition, give it a subshell: `if (is 1 replicas web); then`.

# A script may change these after it has read this file. `is_compares` is `words`, `words_and_errors`, which includes
# standard error, or `text`, in which spaces count too. `hushed` hides what the attempts of `soon` print.
soon_seconds=60
soon_pause=0.1
is_compares=words
hushed() { "$@" 2>/dev/null; }

# `fail TEXT` prints the text and ends the shell. Bash also tells where, because `exit` runs no trap for ERR.
fail() {
    local check_depth=0
    printf '%s\n' "$*" >&2
    # shellcheck disable=SC3044 # Only bash gets there.
    while [ -n "${BASH_VERSION-}" ] && caller "$check_depth" >&2; do check_depth=$((check_depth + 1)); done
    exit 1
}

# `attempt COMMAND…` is one attempt of `soon`. It runs in a subshell, so that a failed check ends only the attempt, and
# the variables that it sets are lost. A single comparison needs no subshell, and so `soon has …` still sets `got`.
attempt() {
    case $1 in
        is | has | lacks | refused) check_passes "$@" ;;
        *) ("$@") ;;
    esac
}

# `soon COMMAND…` repeats the command until it succeeds. When the time is up it runs the command once more, and shows
# its errors. Most attempts start a client, and that takes CPU time from the daemons. So the
# pause grows by a twentieth of the time that has passed, up to 0.9 s more. Where the time is the
# promise, `soon_pause=0` makes no pause at all.
soon() {
    local soon_begun soon_waited=0
    soon_begun=$(date +%s)
    while [ "$soon_waited" -lt "$soon_seconds" ]; do
        hushed attempt "$@" && return
        [ "$soon_pause" = 0 ] || sleep "$soon_pause" "0.$((soon_waited < 18 ? soon_waited / 2 : 9))"
        soon_waited=$(($(date +%s) - soon_begun))
    done
    attempt "$@" || fail "$(printf 'still failing after %s s: %.300s' "$soon_seconds" "$*")"
}

# `is TEXT COMMAND…`: the command succeeds, and prints exactly this.
is() { check_passes is "$@" || fail "\`is\` has failed"; }
# `has TEXT COMMAND…`: the command succeeds, and the text is in its output or its errors.
has() { check_passes has "$@" || fail "\`has\` has failed"; }
# `lacks TEXT COMMAND…`: the command succeeds, and the text is in neither.
lacks() { check_passes lacks "$@" || fail "\`lacks\` has failed"; }
# `refused TEXT COMMAND…`: the command fails, and the text is in its output or its errors.
refused() { check_passes refused "$@" || fail "\`refused\` has failed"; }

# `check_passes CHECK TEXT COMMAND…` compares for the four checks above, and leaves the command's output in `got`.
check_passes() {
    local check_kind="$1" check_text="$2"; shift 2
    case $check_kind:$is_compares in
        is:words) got=$("$@") && [ "$(one_line "$got")" = "$check_text" ] ;;
        is:words_and_errors) got=$("$@" 2>&1) && [ "$(one_line "$got")" = "$check_text" ] ;;
        is:*) got=$("$@") && [ "$got" = "$check_text" ] ;;
        has:*) got=$("$@" 2>&1) && got_has "$check_text" ;;
        lacks:*) got=$("$@" 2>&1) && ! got_has "$check_text" ;;
        *) ! got=$("$@" 2>&1) && got_has "$check_text" ;;
    esac && return
    [ "$check_kind" != lacks ] || check_text="no $check_text"
    printf '%s\n' "$*: expected '$check_text', got: $got" >&2
    return 1
}

# `got_has TEXT` is a condition, not a check. `wrong EXPECTED COMMAND…` fails a script's own check of `got`.
got_has() { case $got in *"$1"*) ;; *) return 1 ;; esac; }
wrong() {
    local check_text="$1"; shift
    fail "$*: expected '$check_text', got: $got"
}

# `no_match ARGUMENT…` succeeds if grep has read all of its files and found nothing. `! grep` would also pass if a file
# is missing. It tries again after an error, because a running daemon can replace a file during the search.
no_match() {
    local code
    for _ in 1 2 3; do
        code=0
        grep "$@" >&2 || code=$?
        [ "$code" = 2 ] || break
    done
    [ "$code" = 1 ] || fail "no_match: grep has ended with $code: $*"
}

# `one_line TEXT` prints the words of the text with one space between them.
# shellcheck disable=SC2086 # Splitting the text into words is the purpose.
one_line() { (set -f; echo $1); }

# `this_moment` prints the time for `docker events --until`. Docker's client cuts `--until 0s` down to a whole second, so
# that would hide whatever has just happened.
this_moment() { date +%s.%N; }
