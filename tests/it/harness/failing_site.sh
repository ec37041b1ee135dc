# shellcheck shell=bash
# A site that fails on demand, and one client that visits it, for the test scripts about requests.

# The version `bad` fails every request. `buggy` fails only /cgi-bin/bug. All fail while the file /tmp/down exists.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
site_program='mkdir -p /www/cgi-bin /tmp; cd /www
answer="echo Content-Type: text/plain; echo; echo $V"
printf "#!/bin/sh\n[ $V = bad -o -e /tmp/down ] && echo HTTP/1.0 500 Bad\n$answer\n" > cgi-bin/index.cgi
printf "#!/bin/sh\n[ $V = buggy ] && echo HTTP/1.0 500 Bad\n$answer\n" > cgi-bin/bug
chmod +x cgi-bin/*; exec httpd -f -p 80'

# `visit NODE PATH` prints the version that answers.
visit() { nsenter --net="$NETNS/$1" curl -sS --noproxy '*' -m 20 --cacert root.pem "https://shop.localhost$2"; }

# Creates the service `shop` in version 1.
open_shop() {
    shoal svc create -q --name shop --stop-signal KILL -e V=1 --route shop.localhost:80 --update-monitor 200ms \
        --no-resolve-image busybox sh -c "$site_program"
    soon trust
    soon is 1 visit manager1 /
}

# `begin_visits NODE PATH` asks about twenty times a second until `end_visits`, and notes the answers in the file `visits`.
begin_visits() {
    rm -f enough visits
    (until [ -e enough ] || ! kill -0 $$; do visit "$1" "$2?[1-5]" || echo failed; sleep 0.2; done >visits 8>&- 9<&-) &
    visitor=$!
    soon test -s visits
}
end_visits() { touch enough; wait "$visitor"; }
