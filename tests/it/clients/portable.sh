# shellcheck shell=dash
# The scripts of portable.rs.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
build_copy_and_deploy() {
    mkdir -p app/src app/private; cd app
    echo one >src/page; echo key >private/key; echo kept >private/kept; ln -s /etc/passwd src/link
    printf 'private\n!private/kept\n' >.dockerignore
    printf 'FROM busybox\nCOPY . /app\n' >Dockerfile
    shoal build --tag app .
    test "$(shoal run --rm app sh -c 'cat /app/src/page; busybox readlink /app/src/link; ls /app/private' | xargs)" = 'one /etc/passwd kept'

    shoal run --detach --name box --stop-signal SIGKILL busybox sleep 1000
    shoal cp src box:/copy; shoal cp src/link box:/link; shoal cp src/. box:/content
    test "$(shoal exec box sh -c 'cat /copy/page /content/page; busybox readlink /link' | xargs)" = 'one one /etc/passwd'
    shoal cp box:/copy ../back; diff --recursive --no-dereference src ../back
    shoal exec --tty box busybox tty | grep /dev/pts

    echo 'services: {web: {build: ., command: [sleep, "1000"], stop_signal: SIGKILL}}' >compose.yaml
    shoal deploy
    shoal doctor | grep 'run `shoal doctor` there'
}
