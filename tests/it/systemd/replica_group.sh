#!/usr/bin/env bash
# `machine reboot` takes one member of a replica group at a time, and none while another's machine is off.
. "$(dirname "$0")/lib.sh"
up 1 2 3
shoal machine init root@m1
shoal machine add root@m2 root@m3
import_busybox 1
shoal svc create -q --name db --no-resolve-image --replicas 3 --replica-group db --update-monitor 15s --init \
    --mount 'src=data{{.Task.Slot}},dst=/data' busybox sleep 3600

says 'replica group .db. keeps 2 of 3 members' shoal machine reboot --plan m2
says 'm3: waiting, because replica group .db. lacks .* has not passed its monitor window' shoal machine reboot m2 m3

off 2
eventually is Down shoal node ls --filter name=m2 --format '{{.Status}}'
boot=$(boot_id 3)
refuses 'whose node .m2. is down: use --force' shoal machine reboot m3
is "$boot" boot_id 3
shoal machine reboot --force m3
has_booted_since 3 "$boot"
