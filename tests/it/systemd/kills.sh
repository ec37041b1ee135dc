#!/usr/bin/env bash
# The commands of `shoal machine` are killed again and again, each time a few steps later, until they succeed.
. "$(dirname "$0")/lib.sh"
up 1 2 3

# Each step is a call of ssh. The one whose number is in $LAB/left kills its caller shortly after it has begun.
mv "$LAB/bin/ssh" "$LAB/bin/real-ssh"
cat >"$LAB/bin/ssh" <<'END'
#!/bin/sh
left=$(flock "$LAB/left" sh -c 'left=$(($(cat "$0") - 1)); echo $left | tee "$0"' "$LAB/left")
if [ "$left" = 0 ]; then (sleep 0.1 && kill -KILL $PPID) >/dev/null 2>&1 & fi
exec real-ssh "$@"
END
chmod +x "$LAB/bin/ssh"

killed() {
    local step status kills=0
    for step in $(seq 2 5 200); do
        echo "$step" >"$LAB/left"
        status=0
        shoal machine "$@" || status=$?
        echo 0 >"$LAB/left"
        [ $status != 0 ] || break
        [ $status = 137 ] || fail "machine $* has failed after $kills kills"
        kills=$((kills + 1))
        # The daemon of the context may be restarting.
        [ "$1" != upgrade ] || eventually shoal node ls
        # The last step of a removal leaves nothing to repeat.
        [ "$1" != rm ] || shoal node inspect "$2" >/dev/null || break
    done
    echo "machine $1 was killed $kills times"
}

killed init admin@m1
killed add --role manager root@m2 admin@m3
{ cat "$SHOAL" && echo next; } >"$LAB/next"
killed upgrade --monitor 0s --binary "$LAB/next"
for number in 1 2 3; do
    is $'docker\nshoal' on $number ls /usr/local/bin
    on $number cat /usr/local/bin/shoal | cmp - "$LAB/next"
done
killed rm m1
eventually is_clean 1
is $'map[shoal.ssh:root@m2]\nmap[shoal.ssh:admin@m3]' shoal node inspect --format '{{.Spec.Labels}}' m2 m3
is $'m2 Ready\nm3 Ready' shoal node ls --format '{{.Hostname}} {{.Status}}'
