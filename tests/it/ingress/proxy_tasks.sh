# shellcheck shell=bash
# What the proxy does about the nodes of its tasks.
. "${0%/*}/../harness/story.sh"

# `slow` reads nothing of a request's body until the file `/go` exists.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
serve='mkdir -p /www/cgi-bin; cd /www; echo up >index.html
printf "#!/bin/sh\ntouch /begun; until [ -e /go ]; do sleep 0.1; done; n=\$(head -c \$CONTENT_LENGTH | wc -c); echo Content-Type: text/plain; echo; echo \$n\n" >cgi-bin/slow
chmod +x cgi-bin/slow; exec httpd -f -p 80'
visit() { nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 80 --connect-to ::127.0.0.1: "$@" 8>&- 9<&-; }
upload() { visit -H Expect: --data-binary @large -w ' %{http_code}' "http://$1.test/cgi-bin/slow" >"$1.answer" 2>&1; }

head -c 30000000 /dev/zero >large
for node in worker1 worker2; do
  shoal svc create -d --stop-signal KILL --no-resolve-image --name $node --route $node.test:80,tls=off --constraint node.hostname==$node \
    busybox sh -c "$serve"
done
for node in worker1 worker2; do soon is up visit http://$node.test/; done
upload worker1 &
to_dead=$!
upload worker2 &
to_slow=$!
for node in worker1 worker2; do on $node soon within $node test -e /begun; done

host kill worker1
soon is_down worker1
down_at=$SECONDS
wait $to_dead || true
has 502 cat worker1.answer
# Every other limit of the proxy takes 15 s or more.
((SECONDS - down_at < 12))

on worker2 within worker2 touch /go
wait $to_slow
is '30000000 200' cat worker2.answer
