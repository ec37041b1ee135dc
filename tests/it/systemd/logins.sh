#!/usr/bin/env bash
# All requests to a machine share one ssh login, behind `ufw limit`. SHOAL_OLD may name the binary of 0.1.0.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "$(dirname "$0")/lib.sh"
logins() { on 1 journalctl --no-pager --unit ssh | grep -c 'Accepted publickey'; }
# The `ssh` processes at the desk, apart from those that only keep a login.
sessions() { pgrep --count --full -- '^[^ ]*/ssh .*dial-stdio' || true; }
relays() { on 1 pgrep --count --full 'system dial-stdio$' || true; }
is_quiet() { is 0 sessions && is 0 relays; }
up 1

# The user `old` gets a relay that does not know the greeting, as in 0.1.0 and Docker. HTTP allows an empty first line.
on 1 sh -c 'cat >/root/old; chmod +x /root/old' <<'END'
#!/bin/bash
exec shoal system dial-stdio < <(printf '\r\n'; exec cat 2>/dev/null)
END
[ -z "${SHOAL_OLD:-}" ] || install "$SHOAL_OLD" "$LAB/m1/root/root/old"
on 1 sh -ec 'echo "old:*:0:0::/root:/bin/sh" >>/etc/passwd
    printf "Match User old\n  ForceCommand /root/old system dial-stdio\n" >>/etc/ssh/sshd_config
    systemctl reload ssh; ufw limit 22/tcp; ufw --force enable'

said=$(shoal machine init root@m1 2>&1) || fail "$said"
# The installation opens the ports of the cluster, so it does not ask for that.
fails grep 'is closed by ufw' <<<"$said"
import_busybox 1
{
    echo services:
    for number in $(seq 12); do echo "  s$number: {image: busybox, deploy: {replicas: 0}}"; done
} >"$LAB/compose.yaml"
shoal stack deploy --resolve-image never -c "$LAB/compose.yaml" shop
for _ in $(seq 8); do shoal node ls >/dev/null; done
shoal run -d --init --name quiet busybox sh -c 'echo started; exec sleep 999'
head -c 20000000 /dev/urandom >"$LAB/data"
is 1 logins

# Commands that start at once make one login. Another $HOME shares none with those above.
started=()
for _ in $(seq 8); do
    HOME=$LAB shoal -H ssh://root@m1 node ls >/dev/null &
    started+=($!)
done
for pid in "${started[@]}"; do wait "$pid"; done
is 2 logins

for host in ssh://root@m1 ssh://old@m1; do
    # The end of the input arrives, and the output goes on after it.
    shoal -H $host exec -i quiet sh -c 'cat >/tmp/data; cat /tmp/data' <"$LAB/data" >"$LAB/echo"
    cmp "$LAB/data" "$LAB/echo"
    shoal -H $host stack deploy --resolve-image never -c "$LAB/compose.yaml" shop
    eventually is_quiet

    # A client that is killed leaves nothing behind, although no byte travels that could fail.
    desk sh -c 'echo $$ >"$0"; exec "$@"' "$LAB/client" "$SHOAL" -H $host logs -f quiet >"$LAB/${host##*/}.log" &
    eventually grep started "$LAB/${host##*/}.log"
    kill -KILL "$(cat "$LAB/client")"
    wait $! || true
    eventually is_quiet
done
is 3 logins

# A daemon that is down costs no logins.
on 1 systemctl stop shoal
for _ in $(seq 6); do refuses 'cannot connect to the shoal daemon at unix' shoal ps; done
on 1 systemctl start shoal
eventually shoal node ls
is 3 logins

# Ctrl-C reaches the whole process group, and `run` still passes it on and shows what follows.
desk setsid env --default-signal=INT sh -c 'echo $$ >"$0"; exec "$@"' "$LAB/client" "$SHOAL" run --rm busybox \
    sh -c 'trap "echo interrupted; exit" INT; echo ready; while :; do sleep 0.1; done' >"$LAB/run.log" &
eventually grep ready "$LAB/run.log"
kill -INT -- "-$(cat "$LAB/client")"
wait $! || true
grep interrupted "$LAB/run.log"

# A line that falls silent ends its streams with an error, and its login.
shoal logs -f quiet &>"$LAB/logs.log" &
following=$!
eventually grep started "$LAB/logs.log"
desk ip link set p1 nomaster
fails wait $following
grep 'connection was lost' "$LAB/logs.log"
eventually fails pgrep --full '^ssh: /tmp/shoal-ssh'
