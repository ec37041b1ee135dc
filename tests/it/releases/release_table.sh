# shellcheck shell=bash
# The table of releases. Each argument names a second version of a site that has no setting but its route. The sites are
# released side by side under steady load, and each must finish unattended with the right version.
#
# It prints for each site the failed requests, and the seconds from the changed line to the new answer and to the
# command's end. `REPLICAS` is the number of each site's tasks.
. "${0%/*}/../harness/story.sh"
rows=("$@")
nodes='manager1 worker1'
soon_seconds=240
shoal() { timeout 400 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }

# `answering HEAD SERVER` prints a program whose front page has this status, and the version as its body.
answering() {
    printf '%s\n' "cat >/www/cgi-bin/index.cgi <<'END'" '#!/bin/sh' "printf 'HTTP/1.0 $1\r\n\r\n'; cat /www/index.off" END \
        'mv /www/index.html /www/index.off' "$2"
}

# `program KIND` prints the program of a version.
program() {
    local serve="trap exit TERM; httpd -f -p 80 -h /www & wait"
    case $1 in
        first | good | migration-fails) echo "$serve" ;;
        worker-exits | is-aimed-at | renames-its-script | database-is-slow) echo "$serve" ;;
        slow-to-start) echo "sleep 12; $serve" ;;
        answers-503-at-first)
            echo "cd /www; sed -i 's/500 Broken/503 Loading/' cgi-bin/index.cgi; mv index.html later"
            echo "(sleep 8; mv later index.html) & $serve"
            ;;
        exits-at-once) echo 'exit 1' ;;
        exits-after-3s) echo 'httpd -p 80 -h /www; sleep 3; exit 1' ;;
        never-listens) echo 'trap exit TERM; sleep 3600 & wait' ;;
        # The first process of a container ignores a signal for which it has no handler.
        ignores-sigterm) echo 'exec httpd -f -p 80 -h /www' ;;
        answers-500) echo "rm /www/index.html; $serve" ;;
        answers-400*) answering '400 Bad Request' "$serve" ;;
        adds-a-login) answering '401 Unauthorized' "$serve" ;;
        redirects-to-itself) answering "301 Moved\r\nLocation: https://$1.localhost/" "$serve" ;;
        # The address grows with each redirect, as when a login guards its own page.
        redirects-forever) answering "302 Found\r\nLocation: /?next=%s' \"x\$QUERY_STRING\"; printf '" "$serve" ;;
        redirects-to-a-page) answering '302 Found\r\nLocation: /index.off' "$serve" ;;
        breaks-one-path) echo "mv /www/cgi-bin/order /www/mended; cp /www/cgi-bin/index.cgi /www/cgi-bin/order; $serve" ;;
    esac
}

# `write ROW KIND VERSION` writes the sources of a site. Without its page, the server answers with `error.cgi`.
write() {
    mkdir -p "$1"
    echo "$3" >"$1/index.html"
    { echo "echo $3 >/www/$3.js"; program "$2"; } >"$1/run"
    printf '#!/bin/sh\nprintf "HTTP/1.0 500 Broken\\r\\n\\r\\n"\n' >"$1/error.cgi"
    sed 's/500 Broken/200 OK/' "$1/error.cgi" >"$1/order"
    chmod +x "$1/error.cgi" "$1/order"
    printf '%s\n' 'FROM busybox' 'COPY error.cgi /www/cgi-bin/index.cgi' 'COPY index.html run /www/' \
        'CMD ["sh", "/www/run"]' >"$1/Dockerfile"
    cat >"$1/compose.yaml" <<END
services:
  web:
    build: .
    x-routes: [$1.localhost:80]
    deploy: {replicas: $REPLICAS}
END
    case $1 in
        answers-400-at-night) sed -i 's/deploy: {/&update_config: {order: stop-first}, /' "$1/compose.yaml" ;;
        breaks-one-path) echo 'COPY order /www/cgi-bin/' >>"$1/Dockerfile" ;;
        is-aimed-at) sed -i 's/\[\(.*:80\)\]/["\1,sticky"]/' "$1/compose.yaml" ;;
        worker-exits) echo "  worker: {build: ., command: sh -c 'grep -x 1 /www/index.html && exec sh /www/run'}" >>"$1/compose.yaml" ;;
        # The database listens only after the window of its update, and the worker exits without it.
        database-is-slow) cat >>"$1/compose.yaml" <<END ;;
  db: {build: ., command: sh -c 'grep -x 1 /www/index.html || sleep 10; exec sh /www/run', volumes: [./data:/data]}
  worker: {build: ., command: sh -c 'wget -qO- http://db/ && exec sh /www/run', restart: always, depends_on: [db]}
END
    esac
    [ "$1" = migration-fails ] || return 0
    cat >>"$1/compose.yaml" <<END
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    build: .
    command: grep -x 1 /www/index.html
  worker:
    build: .
END
}

deploy() { (cd "$1" && shoal deploy); }
answer() { nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 20 --cacert root.pem "https://$1.localhost/"; }
# `orders STATUS`: eight clients send an order each, and all get that status.
orders() {
    local client
    for client in 1 2 3 4 5 6 7 8; do
        is "$1" nsenter --net="$NETNS/manager1" curl -4sS --noproxy '*' -m 20 --cacert root.pem --interface "127.0.0.$client" \
            -X POST -w '%{http_code}' "https://breaks-one-path.localhost/cgi-bin/order/$RANDOM"
    done
}
status() { shoal status || true; }
# The versions in the running tasks of a service.
versions() { (set -o pipefail; everywhere within "$1" sh -c 'cat /www/index.*' | grep . | sort -u); }

# `side_by_side FUNCTION` calls it for all rows at once, and fails if any of the calls does.
side_by_side() {
    local row job jobs=()
    for row in "${rows[@]}"; do
        "$1" "$row" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job"; done
}

first_release() {
    # Only the version that is stopped can ignore its stop signal.
    if [ "$1" = ignores-sigterm ]; then write "$1" "$1" 1; else write "$1" first 1; fi
    deploy "$1" >"$1.said" 2>&1 || { cat "$1.said" >&2; false; }
    grep -qF "https://$1.localhost" "$1.said"
    [ "$1" = breaks-one-path ] || return 0
    # After a rollback, the service has had more versions than its stack. The stack's number is the one to name.
    write "$1" exits-at-once 0
    refused 'rolled back' deploy "$1"
}

second_release() {
    local code=0
    this_moment >"$1.began"
    write "$1" "$1" 2
    deploy "$1" >"$1.said" 2>&1 || code=$?
    echo $code >"$1.code"
    this_moment >"$1.ended"
}

# `expect ROW EXIT_CODE VERSION`
expect() {
    (is "$2" cat "$1.code") || { cat "$1.said" >&2; false; }
    soon is "$3" versions "$1_web"
    soon is "$REPLICAS/$REPLICAS" replicas "$1_web"
    is "$3" answer "$1"
}

broken_path_is_reported_until_it_is_mended() {
    orders 500
    soon has 'fails for several clients since version 3' status
    has 'POST /cgi-bin/order/*' status
    everywhere within breaks-one-path_web sh -c 'mv /www/mended /www/cgi-bin/order'
    orders 200
    soon lacks 'several clients' status
}

side_by_side first_release
soon trust
for row in "${rows[@]}"; do soon is 1 answer "$row"; done
[ ! -d breaks-one-path ] || orders 200
mapfile -t visited < <(printf '%s\n' "${rows[@]}" | grep -v at-night)

nsenter --net="$NETNS/manager1" python3 "${0%/*}/../harness/site_clients.py" $$ "${visited[@]}" 8>&- 9<&- &
visitors=$!
for row in "${visited[@]}"; do soon test -s "$row.visits"; done
side_by_side second_release
for row in "${rows[@]}"; do
    case $row in
        good | slow-to-start | answers-503-at-first | ignores-sigterm) expect "$row" 0 2 ;;
        is-aimed-at | renames-its-script) expect "$row" 0 2 ;;
        migration-fails | worker-exits) expect "$row" 1 1; soon is 1 versions "${row}_worker" ;;
        database-is-slow) expect "$row" 0 2; soon is 2 versions "${row}_worker" ;;
        adds-a-login | redirects-to-a-page) expect "$row" 0 2 ;;
        breaks-one-path) expect "$row" 0 2; broken_path_is_reported_until_it_is_mended ;;
        answers-400* | redirects-to-itself | redirects-forever) expect "$row" 1 1; has 'x-judge: off' cat "$row.said" ;;
        *) expect "$row" 1 1 ;;
    esac
done
touch enough
wait $visitors

for row in "${visited[@]}"; do
    awk -v row="$row" -v began="$(cat "$row.began")" -v ended="$(cat "$row.ended")" '
        $2 != 200 { failed++ }
        $3 == 2 && !seen { seen = sprintf("%.1f s", $1 - began) }
        END { printf "%-16s %4d of %4d requests failed; new answer: %s; ended: %.1f s\n", row, failed, NR, seen ? seen : "never", ended - began }
    ' "$row.visits" >&2
done
# Only a version that has served can have failed a request.
for row in "${visited[@]}"; do
    case $row in
        exits-after-3s | answers-500 | answers-400 | redirects-* | adds-a-login) ;;
        is-aimed-at) test -e "$row.aimed"; no_match -v '^[^ ]* 200 ' "$row.visits" ;;
        # On a slow machine, the last old task may go between one page and its script.
        renames-its-script) [ "$(awk '$2 != 200' "$row.visits" | wc -l)" -le 1 ] ;;
        *) no_match -v '^[^ ]* 200 ' "$row.visits" ;;
    esac
done
