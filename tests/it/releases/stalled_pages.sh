# shellcheck shell=bash
# A version sends the status and the start of its pages, and then hangs. Only its front page works.
. "${0%/*}/../harness/story.sh"

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded by another program.
program='mkdir -p /www/cgi-bin; cd /www; echo front >index.html
printf "#!/bin/sh\necho Content-Type: text/html; echo; echo start; [ $V != hangs ] || sleep 60; echo end\n" >cgi-bin/page
chmod +x cgi-bin/page; exec httpd -f -p 80'

# `visit CLIENT PAGE` takes two numbers.
visit() {
    nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 12 --interface "127.0.0.$1" -H 'Host: shop.test' \
        "http://127.0.0.1/cgi-bin/page/$2"
}
status() { shoal status || true; }

shoal svc create -q --name shop --stop-signal KILL -e V=1 --route shop.test:80,tls=off --drain-timeout 1s \
    --no-resolve-image busybox sh -c "$program"
soon has end visit 1 1
(
    until [ -e enough ] || ! kill -0 $$; do
        visit $((RANDOM % 8 + 1)) $((RANDOM % 8)) &
        sleep 0.2
    done
    wait
) >visits 2>&1 8>&- 9<&- &
visitors=$!
soon test -s visits

refused 'update rolled back: the new version failed' shoal svc update --env-add V=hangs shop
soon has end visit 1 1

# If such a version stays, the user is told.
shoal svc update -q --judge off --env-add V=hangs shop
soon has 'of its requests' status
touch enough
wait $visitors
