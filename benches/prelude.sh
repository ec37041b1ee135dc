# shellcheck shell=bash
# The start of a benchmark that has a playground of its own and prints a table. The first argument is the program `shoal`.

program=$(realpath "$1")
repository=$(realpath "$(dirname "$0")/..")
work=$(mktemp -d) times=$(mktemp -d -p /dev/shm)
export SHOAL_PLAYGROUND=$work/playground LC_ALL=C
cd "$work" || exit
# Only the rows go to standard output.
exec 3>&1 >log 2>&1 </dev/null
finish() {
    local code=$?
    [ $code = 0 ] || tail -n 20 log >&3
    "$program" playground down || true
    rm -rf "$work" "$times"
    exit $code
}
trap finish EXIT
trap 'echo "line $LINENO: $BASH_COMMAND" >&2' ERR

socket() { echo unix://"$SHOAL_PLAYGROUND"/hosts/"$1"/run/shoal.sock; }
on() { timeout 900 "$program" --host "$(socket "$1")" "${@:2}"; }
shoal() { on manager1 "$@"; }
inside() { "$program" playground exec "$@"; }
# shellcheck source=../tests/it/harness/checks.sh
. "$repository/tests/it/harness/checks.sh"
soon_seconds=120 soon_pause=0.05
is_compares=text
now_ms() { date +%s%3N; }
median() { sort -n | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }
row() { echo "| $1 | $2 | $3 |" >&3; }
