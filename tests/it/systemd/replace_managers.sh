#!/usr/bin/env bash
# The first of three managers dies with a database that has a standby copy. Then a live manager is replaced.
. "$(dirname "$0")/lib.sh"
. "$(dirname "$0")/databases.sh"

# The machines have no loop devices of their own, so their data roots are btrfs.
give_btrfs() {
    local device library
    truncate -s 2G "$LAB/disk$1"
    mkfs.btrfs --quiet "$LAB/disk$1" >/dev/null
    device=$(losetup --find --show "$LAB/disk$1")
    on "$1" sh -ec "mknod /dev/data b $(stat -c '%Hr %Lr' "$device"); mkdir -p /var/lib/shoal; mount /dev/data /var/lib/shoal"
    # The device goes when its last mount does.
    losetup --detach "$device"
    give_program "$1" btrfs
    give_program "$1" mkfs.btrfs
    library=$(ldd "$(command -v btrfs)" | awk '/liblzo/ { print $3 }')
    on "$1" sh -c "cat >$library" <"$library"
}

# Knot is the machines' resolver, and sends the shop's clients to m1.
serve_dns() {
    printf '%s\n' '@ 1 SOA ns admin 1 1 1 1 1' '@ 1 NS ns.example.net.' 'shop 1 A 10.98.0.1' >"$LAB/example.org.zone"
    cat >"$LAB/knot.conf" <<END
server:
  listen: 10.98.0.254@53
  rundir: $LAB
database:
  storage: $LAB
zone:
  - domain: example.org
    storage: $LAB
END
    nsenter --net="$LAB/net" knotd --daemonize -c "$LAB/knot.conf"
    for number in 1 2 3 4; do on $number sh -c 'rm -f /etc/resolv.conf; echo nameserver 10.98.0.254 >/etc/resolv.conf'; done
}
managers() { shoal node ls --filter role=manager --format '{{.Hostname}}' | xargs; }

up 1 2 3 4 5
for number in 1 2 4 5; do give_btrfs $number; done
serve_dns
shoal machine init root@m1
shoal svc create -d --name shop --replicas 0 --no-resolve-image --route shop.example.org:80,tls=off busybox
says 'add .A 10.98.0.2. .m2., .A 10.98.0.3. .m3.' shoal machine add --role manager root@m2 admin@m3
shoal node update --label-add data=yes m1
import_busybox 2
written=$(database db 1)
shoal node update --label-add data=yes m2
shoal volume update --copies 1 --copy-every 1s db

off 1
eventually has_state m1 down
refuses 'volume db .* fails over to m2' shoal machine replace m1 root@m4

# The first run ends after the demotion and the join, and the second must still know that m1 was a manager.
on 4 nft 'add table inet provider { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }'
refuses 'UDP port 4789 is blocked' shoal machine replace --node-is-off m1 root@m4
eventually is "$written" word db 2
on 4 nft delete table inet provider
said=$(shoal machine replace --node-is-off m1 root@m4 2>&1) || fail "$said"
says 'm1 is replaced by m4 at root@m4, a manager' echo "$said"
says 'erase the old machine of .m1.' echo "$said"
says 'delete .A 10.98.0.1., and add .*A 10.98.0.4' echo "$said"
shoal svc rm shop
is 'm2 m3 m4' managers
is ssh://root@m4 shoal context inspect --format '{{.Endpoints.docker.Host}}'
is 'map[data:yes shoal.ssh:root@m4]' shoal node inspect --format '{{.Spec.Labels}}' m4

refuses 'this machine is still the node' shoal machine replace m2 admin@m2
shoal machine replace m2 root@m5
is "$written" word db 5
is 'm3 m4 m5' managers
eventually is_clean 2

# A manager that leaves by force is known to have left.
on 5 shoal leave --force
has_left() { { shoal status 2>&1 || true; } | grep "has left the cluster, but counts as a manager"; }
eventually has_left
shoal node demote m5
shoal node rm m5

# A machine that was removed while its daemon was stopped can be added again.
shoal machine add root@m2
on 2 systemctl stop shoal
shoal machine rm --force m2
says 'm2 is a worker' shoal machine add root@m2
