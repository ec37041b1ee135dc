# shellcheck shell=dash
# The functions that the shell scripts of all tests share. They must work in both dash and bash.

# A script may change these two after it has read this file.
soon_seconds=60
soon_pause=0.1

# `attempt COMMAND…` is one attempt of `soon`. A script may define it differently, to run the command in a subshell or
# to hide its output.
attempt() { "$@" 2>/dev/null; }

# `soon COMMAND…` repeats the command until it succeeds. When the time is up it runs the command once more, and shows
# its errors. Most attempts start a client, and that takes the processors from the daemons. So the
# pause grows by a twentieth of the time that has passed, up to 0.9 s more. Where the time is the
# promise, `soon_pause=0` makes no pause at all.
soon() {
    local soon_begun soon_waited=0
    soon_begun=$(date +%s)
    while [ "$soon_waited" -lt "$soon_seconds" ]; do
        attempt "$@" && return
        [ "$soon_pause" = 0 ] || sleep "$soon_pause" "0.$((soon_waited < 18 ? soon_waited / 2 : 9))"
        soon_waited=$(($(date +%s) - soon_begun))
    done
    "$@" && return
    printf 'still failing after %s s: %.300s\n' "$soon_seconds" "$*" >&2
    return 1
}

# `fail TEXT` prints the text and fails. `abort TEXT` ends the shell, even where `set -e` is off.
fail() { printf '%s\n' "$*" >&2; return 1; }
abort() { fail "FAILED: $*" || exit 1; }

# A prelude may make the checks below stricter. `on_wrong` is `fail` or `abort`. `is_compares` is
# `words`, `words_and_errors`, which includes standard error, or `text`, in which spaces count too.
on_wrong=fail
is_compares=words

# `wrong EXPECTED COMMAND…` reports a failed check. Each check leaves its command's output in `got`.
wrong() {
    local check_text="$1"; shift
    "$on_wrong" "$*: expected '$check_text', got: $got"
}
got_has() { case $got in *"$1"*) ;; *) return 1 ;; esac; }

# `is TEXT COMMAND…`: the command succeeds, and prints exactly this.
is() {
    local check_text="$1"; shift
    case $is_compares in
        words) got=$("$@") && [ "$(one_line "$got")" = "$check_text" ] ;;
        words_and_errors) got=$("$@" 2>&1) && [ "$(one_line "$got")" = "$check_text" ] ;;
        *) got=$("$@") && [ "$got" = "$check_text" ] ;;
    esac || wrong "$check_text" "$@"
}

# `has TEXT COMMAND…`: the command succeeds, and the text is in its output or its errors.
has() {
    local check_text="$1"; shift
    { got=$("$@" 2>&1) && got_has "$check_text"; } || wrong "$check_text" "$@"
}

# `lacks TEXT COMMAND…`: the command succeeds, and the text is in neither.
lacks() {
    local check_text="$1"; shift
    { got=$("$@" 2>&1) && ! got_has "$check_text"; } || wrong "no $check_text" "$@"
}

# `refused TEXT COMMAND…`: the command fails, and the text is in its output or its errors.
refused() {
    local check_text="$1"; shift
    { ! got=$("$@" 2>&1) && got_has "$check_text"; } || wrong "$check_text" "$@"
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
    [ "$code" = 1 ] || { echo "no_match: grep has ended with $code: $*" >&2; return 1; }
}

# `one_line TEXT` prints the words of the text with one space between them.
# shellcheck disable=SC2086 # Splitting the text into words is the purpose.
one_line() { (set -f; echo $1); }

# `this_moment` prints the time for `docker events --until`. Docker's client cuts `--until 0s` down to a whole second, so
# that would hide whatever has just happened.
this_moment() { date +%s.%N; }
