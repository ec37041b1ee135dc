#!/usr/bin/env bash
# The label `shoal.ssh` leads to a machine that the user's key opens, and that even has the node's host name.
. "$(dirname "$0")/lib.sh"
up 1 2
shoal machine init root@m1
on 2 hostname m1
shoal node update --label-add shoal.ssh=root@m2 m1
boot=$(boot_id 2)

all_refuse() {
    local command
    for command in 'reboot --force m1' 'rm --force --purge m1' upgrade; do
        # shellcheck disable=SC2086 # `command` is a command line.
        refuses "the machine at root@m2 is not this node: it is $1" shoal machine $command
    done
}

all_refuse 'in no cluster'
is_clean 2
install_shoal 2
all_refuse 'in no cluster'
on 2 shoal init >/dev/null
on 2 systemctl stop shoal
all_refuse 'node `'
is "$boot" boot_id 2
is '' on 2 systemctl list-timers --no-legend 'run-*'
is shoal on 2 ls /usr/local/bin

# The right machine is known by its certificate while its daemon is stopped.
on 2 hostname m2
on 2 systemctl start shoal
eventually on 2 shoal leave --force
shoal node update --label-add shoal.ssh=root@m1 m1
on 2 shoal join --token "$(shoal join-token -q worker)" 10.98.0.1
eventually is ready shoal node inspect --format '{{.Status.State}}' m2
on 2 systemctl stop shoal
says 'm2: logging in at root@10.98.0.2' shoal machine rm m2
is_clean 2
is m1 shoal node ls --format '{{.Hostname}}'
