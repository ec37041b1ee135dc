# shellcheck shell=sh
# Starts dockerd on a simulated host, for docker.rs. dockerd starts its own containerd.
dir=$0 socket=$1 log=$2 cgroup=$3 registry=$4
mount -t tmpfs tmpfs /run
mkdir -p /etc/docker
mount -t tmpfs tmpfs /etc/docker
# Without this variable, Docker 29.0 to 29.2 reject the API version that the benchmarks use.
export DOCKER_MIN_API_VERSION=1.40
# The hosts reach no name server. With `--dns`, a query for a service without tasks fails at once,
# as it would with a name server, instead of timing out.
dockerd --data-root "$dir/docker" -H "unix://$socket" --dns 127.0.0.1 --insecure-registry "$registry" \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$cgroup" >>"$log" 2>&1 </dev/null &
for _ in $(seq 600); do
    docker -H "unix://$socket" version >/dev/null 2>&1 && exit
    kill -0 $! || break
    sleep 0.1
done
tail "$log" >&2
exit 1
