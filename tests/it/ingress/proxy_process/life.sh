# shellcheck shell=bash
# Without routes there is no process, no port and no file.
is_gone
is '' find "${run:?}" -name 'proxy*'
shop
soon is hello get
is hello curl -fsSk --resolve 'shop.test:443:[::1]' https://shop.test/

proxy=$(pids proxy) keeper=$(pids proxy-keeper)
for thread in /proc/"$proxy"/task/*; do
    field() { sed -n "s/^$1:\s*//p" "$thread/status" | xargs; }
    for ids in Uid Gid; do is '65534 65534 65534 65534' field $ids; done
    for set in CapInh CapPrm CapEff CapBnd CapAmb; do is 0000000000000000 field $set; done
    is '' field Groups
    is 1 field NoNewPrivs
    is 2 field Seccomp
done
is '' ls -A "/proc/$proxy/root/"
is '' ls -A "/proc/$proxy/cwd/"
# It has no file open, and its unix sockets lead only to the supervisor or to itself.
readlink /proc/"$proxy"/fd/* >open
no_match -v -e ^socket: -e ^pipe: -e ^anon_inode: open
readlink /proc/"$keeper"/fd/* >>open
peers=$(ss -Hxap | awk "/pid=$proxy,/ { print \$8 }")
[ -n "$peers" ]
for peer in $peers; do grep -qF "socket:[$peer]" open; done
refused 'Permission denied' setpriv --reuid 65534 --regid 65534 --clear-groups cat "/proc/$proxy/maps"

metrics >scrape
grep '^shoal_route_responses_total{route="shop.test[/]*",code="2xx"} 2$' scrape
grep '^shoal_route_duration_seconds_bucket{route="shop.test[/]*",le="+Inf"} [1-9]' scrape
grep '^shoal_proxy_failing 0' scrape

shoal swarm update --access-log
soon eval 'get index.html && grep /index.html /var/lib/node/access.log'
is 600 stat -c %a /var/lib/node/access.log
grep -E '"request_id":"[0-9a-z]{25}"' /var/lib/node/access.log

# With the daemon dead, it serves on. A request after its own crash waits, and is not refused.
crash
is hello get
for _ in 1 2; do
    kill -9 "$proxy"
    soon test ! -e "/proc/$proxy"
    is hello get
    proxy=$(pids proxy)
done
refused 404 get 'missing?token=word'

# The next daemon takes both processes over, and what has failed meanwhile.
start
soon grep -r '"path":"/missing"' /var/lib/node/history/failed-requests
soon shoal svc update -d --route-add more.test:8080 shop
soon is hello curl -fsSk --resolve more.test:443:127.0.0.1 https://more.test/
is "$keeper $proxy" echo "$(pids proxy-keeper)" "$(pids proxy)"
# Not every machine allows a negative score.
grep -qxE -- '-600|0' "/proc/$proxy/oom_score_adj"

# A daemon replaces a supervisor that has died, and the new one has the same sockets.
sockets() { ss -Hltne '( sport = :80 or sport = :443 )' | grep -o 'ino:[0-9]*' | sort; }
before=$(sockets)
kill -9 "$keeper"
is hello get
soon test ! -e "/proc/$proxy/exe"
is hello get
is "$before" sockets

# Without daemon and supervisor, the proxy serves on until the next daemon has replaced it.
proxy=$(pids proxy) keeper=$(pids proxy-keeper)
crash
kill -9 "$keeper"
soon test ! -e "/proc/$keeper/exe"
is hello get
start
soon test ! -e "/proc/$proxy/exe"
is hello get
is "$before" sockets

# The ports are freed with the last route, by a daemon that takes its containers along, and by leaving.
shoal svc rm shop
soon is_gone
shop
soon is hello get
down
start --live-restore=false
down
soon is_gone
start
soon is hello get
shoal leave --force
soon is_gone
down
