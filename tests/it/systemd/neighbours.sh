#!/usr/bin/env bash
# systemd-networkd leaves Shoal's links and routes alone, and containers resolve names through systemd-resolved.
. "$(dirname "$0")/lib.sh"

up 1
install_shoal 1
import_busybox 1
on 1 shoal init --advertise-addr 10.98.0.1
on 1 shoal network create local
on 1 shoal svc create -d --name web --publish 80:80 busybox httpd -f -h /etc
eventually desk curl -fsm1 10.98.0.1/hostname
ours() { on 1 sh -c 'ip -4 -brief address | grep -v "^lo\|^eth0"; ip route show table all proto 83'; }
before=$(ours)

on 1 sh -c 'cd /etc/systemd/network
    printf "[Match]\nName=eth0\n[Network]\nAddress=10.98.0.1/24\nGateway=10.98.0.254\n" >10-eth0.network
    printf "[Match]\nName=*\n[Network]\nDHCP=yes\n" >99-everything.network'
on 1 systemctl start systemd-networkd
only_eth0_is_managed() {
    [ "$(on 1 networkctl --no-legend | awk '$2 != "lo" && $5 != "unmanaged" { print $2 }')" = eth0 ]
}
has_static_route() { on 1 ip route show default proto static | grep -q .; }
eventually has_static_route
eventually only_eth0_is_managed
# networkd removes foreign routes when it configures a link again.
on 1 ip route delete default proto static
on 1 networkctl reconfigure eth0
eventually has_static_route
[ "$(ours)" = "$before" ] || fail "networkd changed links or routes: $(ours)"

on 1 sh -c 'echo "10.1.2.3 known.example" >>/etc/hosts
    echo DNS=10.98.0.254 >>/etc/systemd/resolved.conf
    ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf'
on 1 systemctl start systemd-resolved
on 1 shoal run --rm --network local busybox nslookup -type=a known.example | grep 10.1.2.3
# The default bridge has no resolver of its own, and can't reach the stub on the host's loopback.
on 1 shoal run --rm busybox grep -x 'nameserver 10.98.0.254' /etc/resolv.conf
