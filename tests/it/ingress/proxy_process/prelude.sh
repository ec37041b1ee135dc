# shellcheck shell=bash
# A cluster of one node. These scripts follow harness/host_script.sh.
program=$1 run=/run/node
# shellcheck disable=SC2154 # The trap assigns it.
trap 'code=$?; [ $code = 0 ] || tail -n 5 $run/proxy.log; kill $(jobs -p) 2>/dev/null || true; exit $code' EXIT
shoal() { "$program" --host unix:///run/docker.sock "$@"; }
start() { up --exec-root $run --data-root /var/lib/node "${1:---live-restore}"; }
pids() { pgrep --ns $$ --nslist net -f "^shoal $1 " | xargs; }
get() { curl -fsSk -m 20 --resolve shop.test:443:127.0.0.1 "https://shop.test/$1" "${@:2}"; }
says() { "${@:2}" >said 2>&1 || true; grep -- "$1" said || { cat said; false; }; }
metrics() { curl -fsS --unix-socket /run/docker.sock http://shoal/metrics; }
listening() { ss -Hltn '( sport = :80 or sport = :443 )'; }
is_gone() { is '' listening && is '' pids proxy && is '' pids proxy-keeper; }
# `/cgi-bin/slow` sends one line at once, and one more when the file /tmp/go exists.
shop() {
    shoal svc create -d --name shop --no-resolve-image --stop-signal KILL --route shop.test:8080 busybox sh -c '
        mkdir -p /tmp/cgi-bin; cd /tmp; echo hello >index.html
        printf "#!/bin/sh\necho Content-Type: text/plain; echo; echo first; until [ -e /tmp/go ]; do sleep 0.1; done; echo last" >cgi-bin/slow
        chmod +x cgi-bin/slow; exec httpd -f -p 8080'
}
# The proxy must not inherit this file.
start 7<script
shoal init --advertise-addr "$(hostname -I | cut -d' ' -f1)"
