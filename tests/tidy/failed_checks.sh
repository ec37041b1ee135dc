# shellcheck shell=dash
# Tests checks.sh, in dash and in bash. It does not rely on the checks for its own result.
set -eu
# shellcheck source=../it/harness/checks.sh
. "${0%/*}/../it/harness/checks.sh"
soon_seconds=0 soon_pause=0

broken() { echo "$*" >&2; exit 1; }
then_succeeds() { eval "$1"; is a echo a; }

# shellcheck disable=SC2016 # `eval` expands it.
for check in 'is a echo b' 'is "" false' 'has a echo b' 'has "" false' 'lacks a echo a' 'lacks a false' 'refused a echo a' \
    'refused a false' 'no_match -q soon "$0"' 'no_match a /missing' 'fail a' 'got=b; wrong a' 'soon false' 'soon is a echo b'; do
    if (soon then_succeeds "$check"); then broken "soon has overlooked: $check"; fi
    if (then_succeeds "$check"); then broken "a condition has overlooked: $check"; fi
done
for check in 'is "a b" echo " a  b"' 'has a echo bab' 'lacks a echo b' 'refused a eval "echo a; false"' 'no_match a /dev/null'; do
    (soon then_succeeds "$check") || broken "this has failed: $check"
done

# A failed check ends only its attempt, and runs no trap of the script. Each attempt reads the next line.
soon_seconds=10
next_is_last() { is last next; true; }
next() { local line; read -r line; echo "$line"; }
for command in next_is_last 'is last next'; do
    # shellcheck disable=SC2086 # Several words.
    said=$(printf 'first\nlast\nrest\n' | (trap 'echo ended' EXIT; soon $command; next))
    [ "$(one_line "$said")" = 'rest ended' ] || broken "soon $command: $said"
done

soon has b echo abc
[ "$got" = abc ] || broken "soon has lost the output: $got"
