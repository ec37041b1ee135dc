# shellcheck shell=bash
# Fills a cluster or an engine, and hands over to the browser's part in web/test. Further arguments go to that part.
. "${0%/*}/../harness/story.sh"
web=$(realpath "${0%/*}/../../../web")
export HOSTILE='<img src=x onerror=alert(1)>'

cluster() {
    everywhere shoal tag busybox busybox:2
    echo RESTIC_PASSWORD=never-on-the-page | shoal secret create backup -
    REPOSITORY=$PWD/repository shoal stack deploy -d --resolve-image never -c "$web/test/shop.yaml" shop
    create broken --label "note=$HOSTILE" --constraint node.labels.disk==ssd busybox sleep 9999
    create flaky --constraint node.hostname==worker2 --mount src=marks,dst=/marks busybox sh -c \
        'test -e /marks/once || { touch /marks/once; echo last words; exit 3; }; echo well again; exec sleep 9999'
}

# Each part of that test deploys what it needs.
applications() { echo RESTIC_PASSWORD=never-on-the-page | shoal secret create backup -; }

engine() {
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    shoal run -d --name app --stop-signal KILL --label "note=$HOSTILE" -e PASSWORD=hidden-at-first -v data:/data busybox \
        sh -c 'echo "$0"; echo complaint >&2; exec sleep 9999' "$HOSTILE"
}

$1
"$web/node_modules/.bin/tsx" "$web/test/$1".ts "${@:2}" >&8 <&9
