# shellcheck shell=bash
# The times are printed for the reader. The limit only catches work that waits for one container after the other.
lines() {
    local TIMEFORMAT="$1 $2: %R s"
    time timeout 60 "$@" >said && wc -l <said
}
seq 300 | xargs -P 4 -I{} shoal run -d --name c{} busybox sleep 10000 >ids
mapfile -t ids <ids
for client in docker shoal; do
    prints 301 lines $client ps
    prints 300 lines $client inspect -f '{{.State.Pid}}' "${ids[@]}"
    prints 301 lines $client stats --no-stream
    prints 1 lines $client container prune -f
done
prints 300 lines docker kill "${ids[@]}"
soon prints '' docker ps -q
prints 303 lines docker container prune -f
nothing_is_left
