# shellcheck shell=dash
# The scripts of tunnels.rs.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2094 # No command writes a file that it reads.
exec_and_copy() {
    for name in web web.2 web.3 each.manager1 each.worker2; do shoal svc exec $name hostname; done
    shoal svc exec "$(shoal svc ps -q web | tail -1)" hostname
    far=each.worker1
    shoal svc exec -u web -e A=b -w /etc $far sh -c 'echo $(id -u) $A $PWD; echo bad >&2; exit 7' 2>err || echo $?
    cat err
    shoal svc exec $far nothing 2>/dev/null || echo $?
    shoal svc exec web.4 true 2>&1 | grep -c 'web.4. has no task'

    head -c 2000000 /dev/urandom >big
    # A client whose output is not read holds up no other, and loses nothing.
    mkfifo stall; shoal svc exec -i $far cat <big >stall &
    exec 3<stall; dd bs=1 count=1 <&3 >late 2>/dev/null
    shoal svc exec -i $far cat <big | cmp - big
    cat <&3 >>late; wait $!; cmp late big
    mkdir -p tree/a; mv big tree/a; ln -s a/big tree/link
    shoal svc cp tree $far:/tmp
    shoal svc cp $far:/tmp/tree back
    diff -r tree back; readlink back/link
    shoal svc cp each.worker2:/tmp/tree none 2>/dev/null || echo only there

    shoal svc create -d --name job --mode replicated-job busybox sh -c 'echo result >/out' >/dev/null
    soon sh -c 'exec "$0" service ps job | grep -q Complete.*Complete' "$0"
    shoal svc cp job:/out - | tar xO
}
