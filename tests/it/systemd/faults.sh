#!/usr/bin/env bash
# Each failure of `shoal machine` has a clear error, and the same command then finishes the job.
. "$(dirname "$0")/lib.sh"
add() { shoal machine add admin@m2; }
has_no_binary() { is '' on 2 ls -A /usr/local/bin; }
up 1 2

# This ssh records its arguments. It breaks the connection of the command that $LAB/break names, after 1 MB of input.
mv "$LAB/bin/ssh" "$LAB/bin/real-ssh"
cat >"$LAB/bin/ssh" <<'END'
#!/bin/sh
echo "$*" >>"$LAB/ssh.log"
if [ -e "$LAB/break" ] && echo "$*" | grep -qFf "$LAB/break"; then
    head -c 1000000 | real-ssh "$@" >/dev/null 2>&1
    exit 255
fi
exec real-ssh "$@"
END
chmod +x "$LAB/bin/ssh"

refuses 'expected \[USER@\]HOST' shoal machine init -- '-oProxyCommand=touch x'
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
echo '$shoal install' >"$LAB/break"
refuses 'm1: the connection broke' shoal machine init root@m1
rm "$LAB/break"
shoal machine init root@m1
says 'The cluster is ready' shoal machine init root@m1
refuses 'already part of a cluster' shoal machine init --name other root@m1
token=$(shoal join-token -q worker)

cp "$LAB/known_hosts" "$LAB/known_hosts.good"
echo "10.98.0.2 $(cat "$LAB/key.pub")" >"$LAB/known_hosts"
grep '^10.98.0.1 ' "$LAB/known_hosts.good" >>"$LAB/known_hosts"
refuses 'Host key verification failed' add
mv "$LAB/known_hosts.good" "$LAB/known_hosts"

on 2 mv /etc/sudoers.d/admin /root
refuses 'm2: failed to become root' add
on 2 mv /root/admin /etc/sudoers.d

# A hostile machine can neither steer the terminal nor flood it.
on 2 sh -c 'cat >/usr/local/sbin/sudo; chmod +x /usr/local/sbin/sudo; mount --bind /usr/local/sbin/sudo /usr/bin/sudo' <<'END'
#!/bin/sh
yes "$(printf '\033]0;title\007')" | head -c 5000000 >&2
exit 1
END
refuses title add
[[ ${#output} -lt 2000 && $output != *$'\033'* ]]
on 2 sh -c 'umount /usr/bin/sudo; rm /usr/local/sbin/sudo'

{ head -c 18 "$SHOAL" && if [ "$(uname -m)" = x86_64 ]; then printf '\267\0'; else printf '\76\0'; fi; } >"$LAB/foreign"
refuses "no binary for its architecture, .$(uname -m)" shoal machine add --binary "$LAB/foreign" admin@m2

on 2 mount -t tmpfs -o size=1m tmpfs /usr/local/bin
refuses 'No space left on device' add
has_no_binary
on 2 umount /usr/local/bin

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
echo 'cat >$part' >"$LAB/break"
refuses 'm2: the connection broke' add
has_no_binary
rm "$LAB/break"

# A machine of another cluster is left as it is.
install_shoal 2 >/dev/null
on 2 shoal init >/dev/null
refuses 'already part of another cluster' add
grep -q 'choose its context' <<<"$output"
on 2 shoal leave --force

# The cluster has no network yet, but the blocked port is found.
on 2 nft 'add table inet provider { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }'
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refuses 'UDP port 4789 is blocked between `m2` and `m1`' add
on 2 nft delete table inet provider
says 'm2 is a worker' add
is $'m1\nm2' shoal node ls --format '{{.Hostname}}'

# No token was in a command line, which sudo logs too, and the cluster's own token is still good.
on 2 journalctl --no-pager >>"$LAB/ssh.log"
says 'COMMAND=.*dial-stdio' cat "$LAB/ssh.log"
is 0 awk '/SHTKN/ { count++ } END { print count + 0 }' "$LAB/ssh.log"
is "$token" shoal join-token -q worker

# A label that leads to the wrong machine does no harm there.
shoal node update --label-add shoal.ssh=root@m1 m2
refuses 'is not this node' shoal machine rm m2

# A single-use token admits one node.
token=$(on 1 curl -sf -X POST --unix-socket /run/shoal/shoal.sock 'http://shoal/shoal/v1/tokens/single-use?role=worker' | cut -d '"' -f 4)
on 2 shoal leave
on 2 shoal join --token "$token" 10.98.0.1
on 2 shoal leave
refuses 'it has already been used' on 2 shoal join --token "$token" 10.98.0.1

# A node whose daemon has just stopped still counts as alive, but will never report the end of its tasks.
shoal node ls --quiet --filter role=worker | while read -r id; do shoal node rm "$id" </dev/null; done
add
import_busybox 2
shoal svc create --name lone --constraint node.hostname==m2 busybox sleep 9999
on 2 systemctl stop shoal
says 'm2 is removed' shoal machine rm m2
eventually is_clean 2
