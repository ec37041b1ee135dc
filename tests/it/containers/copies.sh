# shellcheck shell=dash
# The scripts of copies.rs.
set -e

mounts_of_a_stopped_container() {
    mkdir -p data/inner host; echo one >data/a; echo two >data/inner/b; echo three >c; echo conf >conf
    docker create --name box -v vol:/data -v "$PWD/host:/data/inner" -v "$PWD/conf:/new/conf" busybox cat /data/a /data/inner/b /data/c >/dev/null
    docker cp box:/new - | tar xO
    docker cp data box:/
    ln -s /data link; docker cp link box:/tmp
    tar c --transform s,^,link/, c | docker cp - box:/tmp
    docker start -a box
    cat host/b
    docker cp box:/tmp/link/inner/b - | tar xO
    docker cp box:/etc/hosts - | tar xO | grep -c ^127.0.0.1
}

links_of_an_image() {
    mkdir image host data up; echo x >data/file; echo y >up/file
    ln -s "$PWD/host/a" image/data; ln -s "../../../../../../../../..$PWD/host/b" image/up
    tar c -C image . | docker import - hostile >/dev/null
    docker create --name box -v one:/data -v two:/up hostile none >/dev/null
    tar c data/file up/file | docker cp - box:/
    docker run --rm -v one:/one -v two:/two busybox cat /one/file /two/file
    ls host
}
