#!/usr/bin/env bash
# Three empty machines become a cluster, run a service, are upgraded, rebooted and removed.
. "$(dirname "$0")/lib.sh"
containers() { for number in 1 2 3; do on $number pgrep httpd || true; done; }
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
runs() { on "$1" sh -c 'cat /proc/$(systemctl show --value --property MainPID shoal)/exe' | cmp - "$2"; }
labels() { shoal node inspect --format '{{.Spec.Labels}}' m1 m2 m3; }
up 1 2 3
make_stack 3

start=$SECONDS
shoal machine init --autolock admin@m1
shoal machine add --role manager root@m2 admin@m3
shoal stack deploy -c "$LAB/compose.yaml" shop
for number in 1 2 3; do answers $number; done
echo "From three empty machines to a service that answers: $((SECONDS - start)) s"
is $'map[shoal.ssh:admin@m1]\nmap[shoal.ssh:root@m2]\nmap[shoal.ssh:admin@m3]' labels

# The next version does not start on the second node. That node goes back, and the leader is not touched.
before=$(containers)
{ cat "$SHOAL" && echo next; } >"$LAB/next"
order=$(shoal node ls --format '{{.ManagerStatus}} {{.Hostname}}' | sort -k1,1r -k2 | sed 's/.* m//' | xargs)
read -r first second leader <<<"$order"
on "$second" sh -ec 'mkdir /run/systemd/system/shoal.service.d; cat >/run/systemd/system/shoal.service.d/break.conf; systemctl daemon-reload' <<END
[Service]
ExecStartPre=/bin/sh -c '! tail -c 5 /usr/local/bin/shoal | grep next'
END
refuses 'it runs the old binary again' shoal machine upgrade --monitor 0s --binary "$LAB/next"
runs "$first" "$LAB/next"
runs "$second" "$SHOAL"
runs "$leader" "$SHOAL"
says hold-feature-level labels

on "$second" sh -c 'rm -r /run/systemd/system/shoal.service.d; systemctl daemon-reload'
says "m$first: up to date" shoal machine upgrade --monitor 0s --binary "$LAB/next"
for number in 1 2 3; do runs $number "$LAB/next"; done
is $'map[shoal.ssh:admin@m1]\nmap[shoal.ssh:root@m2]\nmap[shoal.ssh:admin@m3]' labels
is "$before" containers

# The context leads to m1, so these two commands lose their own way into the cluster.
boot=$(boot_id 1)
says 'm1: no service will be unavailable' shoal machine reboot m1
has_booted_since 1 "$boot"
answers 1

shoal machine rm m1
eventually is_clean 1
on 1 test -d /var/lib/shoal/images
is $'m2\nm3' shoal node ls --format '{{.Hostname}}'
answers 2

refuses 'the quorum would be lost' shoal machine reboot m2
refuses "all of the cluster's nodes" shoal machine rm --purge m3 m2
shoal machine rm --purge m3
refuses 'it is the last node' shoal machine rm --purge m2
says 'will be UNAVAILABLE until the machine is back' shoal machine reboot m2
shoal machine rm --purge --force m2
for number in 2 3; do
    eventually is_clean $number
    on $number test ! -e /var/lib/shoal
done
is default shoal context ls -q
