# shellcheck shell=bash
# A daemon from another file replaces the proxy, under load. Open connections stay with the old one.
shop
soon is hello get
old=$(pids proxy)

# Unlike curl, this client does not repeat a request whose connection was closed.
cat >load.py <<'END'
import http.client, os, socket, ssl
socket.getaddrinfo = lambda _, port, *rest, real=socket.getaddrinfo: real("127.0.0.1", port, *rest)
client = http.client.HTTPSConnection("shop.test", context=ssl._create_unverified_context(), timeout=30)
while not os.path.exists("enough"):
    client.request("GET", "/")
    assert client.getresponse().read() == b"hello\n"
    print(flush=True)
END
loads=
for n in 1 2 3; do python3 load.py >count$n & loads+=" $!"; done
(until [ -e enough ]; do get '?[1-50]' --http2 --parallel --parallel-max 4 --fail-early >/dev/null; echo; done >count4) &
loads+=" $!"
get cgi-bin/slow --no-buffer -m 300 >stream &
stream=$!
soon grep first stream
progress() { local n before; for n in 1 2 3 4; do before=$(wc -l <count$n); soon eval "[ \$(wc -l <count$n) -gt $((before + 1)) ]"; done; }
progress

down
mkdir next
cp "${program:?}" next/dockerd
PATH=$PWD/next:$PATH start
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval '[ "$(pids proxy | wc -w)" = 2 ]'
new=$(pids proxy | xargs -n1 | grep -vx "$old")
soon is "$PWD/next/dockerd" readlink "/proc/$new/exe"
shoal svc update -d --route-add more.test:8080 shop
soon is hello curl -fsSk --resolve more.test:443:127.0.0.1 https://more.test/
progress

# The old proxy exits with its last connection.
is "$(echo "$old" "$new" | xargs -n1 | sort -n | xargs)" pids proxy
docker exec "$(docker ps -q)" touch /tmp/go
wait $stream
is 'first last' xargs <stream
soon is "$new" pids proxy
progress
touch enough
for load in $loads; do wait "$load"; done
shoal leave --force
down
