# shellcheck shell=bash
# A new version is tried on a share of the requests, taken back, tried again and promoted.
. "${0%/*}/../harness/story.sh"

# Each task answers with its version. The version `bad` answers with status 500.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
serve='mkdir -p /www/cgi-bin; cd /www
printf "#!/bin/sh\n[ $V = bad ] && echo HTTP/1.0 500 Bad\necho Content-Type: text/plain\necho\necho $V\n" > cgi-bin/v
chmod +x cgi-bin/v; exec httpd -f -p 80'
get() { nsenter --net="$NETNS/$1" curl -sS --noproxy '*' -m 20 "${@:2}"; }
routed() { get manager2 --cacert root.pem "https://shop.localhost/cgi-bin/v?[1-$1]"; }
published() { get worker1 -H 'Connection: close' "http://127.0.0.1:8080/cgi-bin/v?[1-20]"; }
seen() { (set -o pipefail; "$@" | sort -u); }
stable_tasks() { sorted docker service ps -q -f desired-state=running web; }
row() { shoal svc ps web | grep -F "($1)" | tr -s ' '; }

shoal svc create -q --name web --replicas 3 --stop-signal KILL -e V=1 -p 8080:80 --route shop.localhost:80 \
    --readiness tcp:80 --readiness-interval 200ms --readiness-timeout 10s --update-monitor 100ms --update-order start-first \
    --no-resolve-image busybox sh -c "$serve"
soon eval 'shoal cert root > root.pem'
soon is 1 routed 1
is 1 seen routed 300
before=$(stable_tasks)

has 'rollout promote web' shoal svc update --canary 20% --env-add V=bad web
soon is '1 bad' seen routed 30
routed 200 > answers
is 200 lines cat answers
# Chance gives the canary about 40 of them.
[ "$(grep -c bad answers)" -ge 12 ]
[ "$(grep -c bad answers)" -le 75 ]
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
is 1 shoal svc exec web sh -c 'echo $V'
is 1 seen published
is 3/3 replicas web
soon eval 'row canary | grep -E " 1/1 20% ([1-9][0-9]+) \1 \(100.0%\)"'
# The 300 requests from before the canary don't count.
soon eval 'row stable | grep -E " 3/3 80% [1-3][0-9]{2} 0 ?$"'
has 'rollout abort web' shoal svc explain web
refused 'has a canary' update --env-add V=3 web
shoal svc rollout abort -q web
is 1 seen routed 30
is "$(one_line "$before")" stable_tasks

# No request fails from the start of a canary to the end of its promotion.
(until [ -e 'done' ] || ! kill -0 $$; do routed 5 || echo failed; sleep 0.1; done > load) &
load=$!
shoal svc update -q --canary 10% --env-add V=2 web
on manager3 shoal svc update -q --canary 100% web
soon is 2 seen routed 20
is 1 seen published
shoal svc rollout promote -q web
touch 'done'
wait $load
is '1 2' seen cat load
is 2 seen published
is 3 lines stable_tasks

refused 'the canary has failed' shoal svc update --canary 50% --args false web
is 2 seen routed 20

# Other changes during a canary don't reach the stable tasks, and these keep what they need to be replaced.
shoal svc rollout abort -q web
echo one | shoal secret create old -
echo one | shoal secret create new -
shoal svc update -q --secret-add old --update-parallelism 0 web
before=$(stable_tasks)
shoal svc update -q --canary 100% --env-add V=3 --secret-rm old --secret-add new web
refused 'is in use' shoal secret rm old
for label in $(seq 12); do update --label-add "n=$label" web; done
echo two | shoal secret update new -
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon is 'two two two' everywhere within web sh -c '[ $V = 2 ] || cat /run/secrets/new'
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
is "$(one_line "$before")" eval 'comm -12 <(stable_tasks) <(echo "$before")'
shoal svc scale web=4
soon eval 'row stable | grep " 4/4 0% "'
is 2 seen published

# A canary that no node has capacity for is explained, and gets no requests.
shoal svc update -d --canary 100% --reserve-memory 1000g web
soon has 'the canary has no ready task' shoal svc explain web
soon has 'free memory' shoal svc explain web
soon is 2 seen routed 20
