# shellcheck shell=bash
# The scripts of cache.rs that start their own daemon.
set -e

same_bytes() {
    export DOCKER_BUILDKIT=0
    mkdir -p context/src/deep; cd context; echo a >src/deep/a; echo b >b; tar czf src.tgz src
    printf '%s\n' 'FROM busybox AS first' 'WORKDIR /w/x' 'COPY src src' 'ADD src.tgz /unpacked/here/' \
        'RUN --mount=type=cache,target=/c/d hostname >name; busybox ln name twin; rm /bin/wc; mkdir -p d/e; echo $$ >/c/d/now' \
        'FROM busybox' 'COPY --from=first /w /w' 'COPY --link --chown=web b /l/m/' 'COPY <<END /h/doc' text END \
        'USER web' 'RUN cat /w/x/name >/tmp/name' 'CMD ["x"]' >Dockerfile
    cd ..
    made() { docker build -q --build-arg SOURCE_DATE_EPOCH=1700000000 context; }
    up; one=$(made); docker save -o base.tar busybox; down
    find context -exec touch -d 2001-01-01 {} +
    umask 077; up --data-root /var/lib/second
    docker load -i base.tar
    is "${one:?}" made; down
}
