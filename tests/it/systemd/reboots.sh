#!/usr/bin/env bash
# Five machines are rebooted under load. No request may fail that was sent to a machine that is up.
. "$(dirname "$0")/lib.sh"
up 1 2 3 4 5
make_stack 5
shoal machine init root@m1
shoal machine add --role manager root@m2 root@m3
shoal machine add root@m4 root@m5
shoal stack deploy -c "$LAB/compose.yaml" shop

# A machine counts as down from the order to reboot until the command reports that it is back.
load() {
    local result
    until [ -e "$LAB/done" ]; do
        sleep 0.05
        [ ! -e "$LAB/down-m$1" ] || continue
        result=$(curl --silent --show-error --max-time 2 "http://10.98.0.$1/" 2>&1)
        [ -e "$LAB/down-m$1" ] || echo "$(date +%T.%2N) m$1 $result"
    done
}
loads=()
for number in 1 2 3 4 5; do
    eventually answers $number
    desk bash -c "$(declare -f load); load $number" >>"$LAB/requests" &
    loads+=($!)
done

shoal machine reboot m1 m2 m3 m4 m5 2>&1 | while read -r line; do
    echo "$(date +%T.%2N) $line"
    case $line in
    m?': rebooting'*) touch "$LAB/down-${line:0:2}" ;;
    m?' is back.') rm "$LAB/down-${line:0:2}" ;;
    esac
done
touch "$LAB/done"
wait "${loads[@]}"
echo "$(grep -c ' hello$' "$LAB/requests") requests were answered"
is '' sed '/ hello$/d' "$LAB/requests"
