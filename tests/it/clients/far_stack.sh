# shellcheck shell=bash
# The stack and the build whose round trips the test counts and the benchmark measures.

# `far_stack SERVICES RUNNING VERSION` prints a Compose file. Each service has an image of its own name, a secret, a config, a
# volume and a network. Only the first RUNNING have a task. VERSION changes only the first.
far_stack() {
    local number
    echo "version: '3.8'"
    echo 'services:'
    for number in $(seq "$1"); do
        echo "  s$number:"
        echo "    {image: 'far:$number', command: sleep 1000, stop_signal: SIGKILL, environment: {V: '$((number == 1 ? $3 : 0))'},"
        echo "     secrets: [k$number], configs: [c$number], volumes: ['v$number:/data'], networks: [n$((number % 2))],"
        echo "     deploy: {replicas: $((number <= $2)), update_config: {monitor: 100ms}}}"
    done
    echo 'networks: {n0: {}, n1: {}}'
    echo 'secrets:'; seq -f '  k%g: {file: ./data}' "$1"
    echo 'configs:'; seq -f '  c%g: {file: ./data}' "$1"
    echo 'volumes:'; seq -f '  v%g: {}' "$1"
}

# `far_site FOLDER FILES MEGABYTES` makes a build context with that many files of source text, and one large file.
far_site() {
    mkdir -p "$1/src"
    seq $(($2 * 500)) | split -l 500 -d -a 5 - "$1/src/"
    head -c "$3M" /dev/urandom >"$1/video"
    printf 'FROM busybox\nCOPY video /site/\nCOPY src /site/src\n' >"$1/Dockerfile"
}
