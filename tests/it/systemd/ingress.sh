#!/usr/bin/env bash
# All ingress nodes are rebooted, and one is uninstalled.
# No new connection may fail, whether it follows DNS, a floating IP or a load balancer.
. "$(dirname "$0")/lib.sh"
up 1 2 3
make_stack 3
sed -i '/ports:/d' "$LAB/compose.yaml"
shoal machine init root@m1
shoal machine add --role manager root@m2 root@m3
shoal stack deploy -c "$LAB/compose.yaml" shop
shoal svc update --route-add shop.example.org:80,tls=off shop_web

cd "$LAB"
outside() { desk "$@"; }
. "$here/../harness/background.sh"
background_in=(desk)
. "$here/../ingress/providers.sh"
name_server example.org
shoal cert config --dns-server 10.98.0.254:5353 --dns-key shoal:tsig --dns-wait 0s
for number in 1 2 3; do shoal ingress address m$number 10.98.0.$number; done
shoal ingress update --balancer-delay 2s
shoal ingress dns enable --ttl 5s
eventually says 10.98.0.3 lookup shop.example.org A
background visits python3 "$here/../ingress/new_connections.py" $$ 10.98.0.254 10.98.0.{1,2,3}
visitors=$!
all_are() { is 'true true true ' shoal ingress inspect -f "{{range .Nodes}}{{.$1}} {{end}}"; }
eventually all_are Balanced

shoal machine reboot m1 m2 m3
# The daemon moves the traffic to other nodes automatically.
reboot_machine 2
eventually all_are Settled

# The records then name only the floating IP.
shoal ingress floating add 10.98.0.200
eventually grep -q ' dns 10.98.0.200 ' visits.log
shoal machine reboot m1 m2 m3
holder=$(shoal ingress floating ls --format '{{.Node}}')
on "${holder#m}" shoal uninstall
eventually is_clean "${holder#m}"
touch enough
wait $visitors
for way in dns balancer; do
    echo "$(grep -c " $way .* 200$" visits.log) connections by $way were answered"
    grep -q " $way .* 200$" visits.log
done
is '' sed '/ 200$/d' visits.log
