# shellcheck shell=bash
# The settings of the access port, and what an unauthenticated client gets there.
. "${0%/*}/lib.sh"

listeners() { remote ss -Hltn "sport = :$1" | wc -l; }

has 'is closed' shoal access show
is 0 listeners 7443
refused 'the proxy uses 80' shoal access open --port 443
refused 'are assigned to services' shoal access open --port 30001
create web -p 8000:80 --replicas 0 busybox
shoal svc update -d --route-add shop.test:80 web
refused "service \`web\` publishes port 8000" shoal access open --port 8000
refused "service \`web\` has a route" shoal access open --name shop.test

# Another program has the port, until it ends.
nsenter --net="$NETNS/manager1" timeout 60 python3 -m http.server 7443 8>&- 9<&- 2>/dev/null &
other=$!
soon is 1 listeners 7443
refused 'Address' shoal access open
kill $other
soon has listening shoal access show
refused 'is the access port' update --publish-add 7443:80 web
shoal svc rm web

remote nft 'add table inet wall; add chain inet wall input { type filter hook input priority 0; policy drop; }; add rule inet wall input iif lo accept'
has 7443 shoal access show
has "WARNING: on \`manager1\`" shoal access open
remote nft delete table inet wall

open_port
token=$(new_token probe --role admin)
daemon=$(remote ss -Hltnp 'sport = :7443' | sed 's/.*pid=\([0-9]*\).*/\1/')
remote python3 "${0%/*}/port_unauthenticated.py" "$team/ca.pem" "$token" "$daemon"

ping() { remote curl -fsS --noproxy '*' -m 10 --cacert "$team/ca.pem" -H "Authorization: Bearer $token" "https://127.0.0.1:$1/_ping"; }
shoal swarm ca --rotate
is OK ping 7443
shoal access open --port 7444
is 0 listeners 7443
is OK ping 7444
shoal access close
is 0 listeners 7444
shoal access open
is OK ping 7444

# A new root ends all credentials, also for a client that does not check the server.
port_address=${port_address%:*}:7444
invite anna --role admin
link=$(shoal user invite anna)
refused 'on a manager' as anna shoal access open --new-root
is 200 as anna status_of /shoal/v1/whoami -k
has 'All logins' shoal access open --new-root
refused 'certificate' ping 7444
soon is 401 as probe status_of /shoal/v1/whoami -k
is 401 as anna status_of /shoal/v1/whoami -k
is 403 status_of /shoal/v1/login/invitation -k -H 'Content-Type: application/json' -d "{\"Invitation\": \"${link##*/}\", \"Certificate\": \"AAAA\"}"
is '' shoal token ls -q
is anna shoal user ls -q
