# shellcheck shell=bash
# What the tests of `machine replace` share: tiny databases, and machines that lose their disks.

# database NAME MACHINE: starts a service on a node with the label `data`, and prints the word that it keeps in its volume NAME.
database() {
    # shellcheck disable=SC2016 # The container's shell expands it.
    shoal svc create --name "$1" --init --constraint node.labels.data==yes --mount "source=$1,target=/data" busybox \
        sh -c '[ -e /data/word ] || cat /proc/sys/kernel/random/uuid >/data/word; sync; sleep 9999' >/dev/null
    eventually word "$1" "$2"
    word "$1" "$2"
}

# word NAME MACHINE: prints what the running task on that machine finds in its volume.
word() {
    local container
    container=$(on "$2" shoal ps --quiet --filter "name=$1.1") && [ -n "$container" ] && on "$2" shoal exec "$container" cat /data/word
}

has_state() { is "$2" shoal node inspect --format '{{.Status.State}}' "$1"; }

# give_program MACHINE NAME: copies a program of this computer there.
give_program() { on "$1" sh -c "cat >/usr/local/bin/$2; chmod +x /usr/local/bin/$2" <"$(command -v "$2")"; }

# Gives the machine an empty disk, and a host key that the desk does not know yet. That key's line is in $LAB/new_key.
reinstall() {
    off "$1"
    rm -rf --one-file-system "$LAB/m$1"
    up "$1"
    tail -n 1 "$LAB/known_hosts" >"$LAB/new_key"
    sed -i '$d' "$LAB/known_hosts"
}

accept_new_key() {
    ssh-keygen -q -f "$LAB/known_hosts" -R "10.98.0.$1" >/dev/null 2>&1
    cat "$LAB/new_key" >>"$LAB/known_hosts"
}
