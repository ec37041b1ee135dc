# shellcheck shell=bash
# What the test scripts about the BuildKit API share. Each defines `build`, and calls the parts that its client can play.
steps() { printf '%s\n' 'FROM busybox AS first' "$@" >Dockerfile; }
within() { docker run --rm built sh -ec "$1"; }
temporary=$(docker info -f '{{.DockerRootDir}}')/build/tmp
mkdir context
cd context || exit

context_arrives_whole() {
    mkdir -p src/deep many skipped
    echo one >src/deep/ä; ln src/deep/ä src/twin; ln -s src/deep link; : >src/empty; chmod 4751 src/twin
    head -c 6000000 /dev/urandom >large
    for number in {1..300}; do echo "$number" >"many/$number"; done
    touch skipped/no skipped/yes; printf '/skipped/*\n!skipped/yes\n**/ö\n' >.dockerignore; touch src/ö
    steps 'COPY link /through' 'COPY sr? /src' 'COPY . /all'
    build -t built .
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    prints $'one\n4751 2 0\nyes\ndeep empty twin' within 'cat /through/ä; stat -c "%a %h %u" /src/twin; ls /all/skipped; echo $(ls /src)'
    prints "$(cat large many/1?? | md5sum)" within 'cd /all; cat large many/1?? | busybox md5sum'
    rm -r ./* .dockerignore
}

other_contexts() {
    echo here >file; mkdir ../elsewhere
    printf 'FROM busybox\nCOPY . /c\n' >../elsewhere/Other; echo 'D*' >../elsewhere/Other.dockerignore
    steps 'COPY file /'
    build -t built -f ../elsewhere/Other .
    prints file within 'ls /c'
    tar cz . | build -t built -
    prints here within 'cat /file'
    echo $'FROM busybox\nRUN echo alone >/file' | build -t built -
    prints alone within 'cat /file'
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
secrets_and_agents() {
    printf hush >../secret
    steps 'RUN --mount=type=secret,id=a --mount=type=secret,id=a,env=WORD --mount=type=secret,id=none echo $WORD $(cat /run/secrets/*) >/out'
    build -t built --secret id=a,src=../secret .
    prints 'hush hush' within 'cat /out; test -z "$WORD"; test ! -e /run/secrets/a'
    ssh-agent -D -a ../agent >/dev/null &
    ssh-keygen -q -t ed25519 -N '' -C the-key -f ../key
    SSH_AUTH_SOCK=../agent soon ssh-add -q ../key
    mkdir tools
    # shellcheck disable=SC2046 # ldd lists several files.
    cp --parents -L /usr/bin/ssh-add $(ldd /usr/bin/ssh-add | grep -o '/[^ ]*') tools
    printf '%s\n' 'FROM scratch' 'COPY tools /' 'RUN --mount=type=ssh,required ["/usr/bin/ssh-add", "-l"]' >Dockerfile
    refused 'ssh `default` was not found' build .
    prints '*the-key (ED25519)*' eval 'build --ssh default=../agent . 2>&1'
    prints '*256 SHA256:*(ED25519)*' eval 'build --no-cache --ssh default=../key . 2>&1'
    rm -r tools
}

files_are_exported() {
    steps 'RUN mkdir -p /o/d; echo made >/o/d/f; busybox ln /o/d/f /o/d-twin; busybox ln -s d/f /o/link; busybox seq 400000 >/o/long' \
        'FROM scratch' 'COPY --from=first /o /'
    local images
    images=$(docker images -q)
    build -o ../out .
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    prints $'made\n2 d/f' eval 'cat ../out/link; echo $(stat -c %h ../out/d-twin) $(readlink ../out/link)'
    seq 400000 | cmp - ../out/long
    build -o - . >../out.tar
    prints made tar xOf ../out.tar d/f
    prints "$images" docker images -q
}

images_are_exported() {
    steps 'RUN echo packed >/file'
    build -t packed:1 -o type=oci,dest=../oci.tar .
    build -t packed:1 -o type=docker,dest=../docker.tar .
    prints '*packed >/file*' eval 'skopeo inspect --config oci-archive:../oci.tar | sed "s/.u003e/>/"'
    refused 'No such image' docker image inspect packed:1
    docker load -i ../docker.tar
    prints packed docker run --rm packed:1 cat /file
    steps 'RUN false'
    refused 'Dockerfile:2' build -o type=docker,dest=../docker.tar .
    refused 'compression=estargz' build -o type=oci,dest=../oci.tar,compression=estargz .
}

named_contexts() {
    mkdir ../named; echo near >../named/a; touch ../named/b; echo b >../named/.dockerignore
    printf '%s\n' 'FROM files AS copy' 'FROM absent:latest' 'COPY --from=files . /one' 'COPY --from=copy a /two' >Dockerfile
    build -t built --build-context files=../named --build-context absent=docker-image://busybox .
    prints $'a\nnear' within 'ls /one; cat /two'
}

interrupt_ends_the_step() {
    steps 'RUN sleep 1000'
    # Without job control, a command in the background ignores SIGINT.
    set -m; "$@" . & set +m
    soon prints '?*' docker ps -q
    kill -INT -$!
    wait $! && fail 'an interrupted build has succeeded'
    soon nothing_is_left
    soon prints '' ls "$temporary"
}
