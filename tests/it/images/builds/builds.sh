# shellcheck shell=dash
# The scripts of mod.rs.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
set -e

image_and_child() {
    export DOCKER_BUILDKIT=0
    echo page >index.html; touch private; printf 'private\nDockerfile\n.dockerignore\n' >.dockerignore
    steps 'ARG WHO=nobody' 'ENV GREETING="hello $WHO"' 'VOLUME /data' 'ENTRYPOINT ["echo"]' 'CMD ["default"]' \
        'ONBUILD COPY . /site/' 'ONBUILD RUN mkdir /data; ls -A /site >/data/list'
    docker build -t parent --build-arg WHO=you . >&2
    printf 'FROM parent\nUSER web\nWORKDIR /home\nRUN echo $GREETING $WHO >own\n' >Dockerfile
    docker build -t child . >&2
    docker run --rm child; docker run --rm child other
    docker run --rm --entrypoint cat child /data/list own
    docker build --cache-from 127.0.0.1:1/absent . | grep -c 'Using cache' || true
    steps 'RUN exit 7'; docker build . >&2 || echo $?
    printf 'FROM absent AS skipped\nFROM busybox\nRUN exit 8\nFROM busybox\nCMD x\n' >Dockerfile; docker build . >&2 || echo $?
}

copy_and_add() {
    mkdir -p src/a/b skip/deep; touch src/a/b/x.c src/a/y.c src/z.md skip/no skip/deep/yes
    printf 'skip\n!**/yes\n' >.dockerignore; tar czf src.tgz src; tar cJf src.txz src; echo x | gzip >plain.gz
    steps 'RUN busybox ln -s /var /link' 'COPY --chown=web --chmod=u+x,go= src/z.md /link/new/' \
        'COPY --parents src/./**/*.c /p/' 'COPY --link --exclude=**/*.c src /e' 'COPY skip optional* /s/' \
        'ADD src.tgz plain.gz /g/' 'ADD src.txz /x' 'COPY src.tgz /tmp' 'ARG N=3' \
        "COPY <<one <<'two' /h/" '$N' one '$N' two 'RUN <<END' '#!/bin/sh -e' 'echo $N$N >/h/z' END
    build
    is 'web 755 web 700 root 1777' within 'stat -c "%U %a" /var/new /var/new/z.md /tmp'
    is '/e/z.md /p/a/b/x.c /p/a/y.c /s/deep/yes /tmp/src.tgz' within 'busybox find /p /e /s /tmp -type f | busybox sort'
    is 'plain.gz src a z.md 3 $N 33' within 'ls /g; ls /x/src; cat /h/*; test ! -e /.shoal-script'
    steps 'RUN touch /a /b' 'RUN rm /a /bin/wc'; build --squash
    is 2 shoal inspect built -f '{{len .RootFS.Layers}}'
    is /b within 'test ! -e /bin/wc; ls /[ab]'
}

changed_content() {
    echo a >input
    steps 'COPY input /' 'RUN wc -c </input >/size' 'FROM busybox' 'COPY --from=first /size /' 'RUN cat /size >/out' 'CMD x'
    is 2 ran; id=$(build -q)
    touch -d 2001-01-01 input; is "${id:?}" build -q --build-arg http_proxy=x
    echo b >input; is 1 ran
    echo cc >input; is 2 ran; is 3 within 'cat /out'
    shoal builder prune -af; is 1 ran --cache-from built
    id=$(build -q --build-arg SOURCE_DATE_EPOCH=1000)
    is "${id:?}" build -q --no-cache --build-arg SOURCE_DATE_EPOCH=1000
    is 1000 within 'stat -c %Y /out'
    shoal system prune -af; is '' ls "$(shoal info -f '{{.DockerRootDir}}')/images/snapshots"
}

stages_side_by_side() {
    meet() { echo "RUN --mount=type=cache,target=/c touch /c/$1 /$1; until test -e /c/$2; do sleep .05; done"; }
    steps "$(meet a b)" 'FROM absent AS unused' 'FROM busybox' "$(meet b a)" 'COPY --from=0 /a /'
    build; is '/a /b' within 'ls -d /[abc]'
    steps 'RUN sleep 1000' 'FROM busybox' 'RUN echo why; exit 3' 'COPY --from=first /a /'
    refused "Dockerfile:4: RUN echo why; exit 3: The command '/bin/sh -c echo why; exit 3' returned a non-zero code: 3
  | why" build -q
    soon nothing_left
}

# shellcheck disable=SC1003 # The backslashes continue a line of the Dockerfile.
traceless_mounts() {
    echo one >file; echo classified >../key
    steps 'RUN --mount=target=/m/src,rw --mount=type=tmpfs,target=/m/t --mount=type=secret,id=key,required \' \
        '--mount=type=cache,target=/m/c,sharing=locked \' \
        'cat /m/src/file >>/m/c/all && cat /m/c/all >/out && wc -c </run/secrets/key >>/out && rm /m/src/file' 'COPY file /'
    refused 'secret `key` was not found' build
    build --secret id=key,src=../key; echo two >file; build --secret id=key,src=../key
    is 'one two 11 two' within 'cat /out /file; test ! -e /m; test ! -e /run'
    no_match -rl classified "$(shoal info -f '{{.DockerRootDir}}')"
    steps 'RUN --network=none test ! -e /sys/class/net/eth0' 'RUN head -c 9000000 /dev/zero | busybox tr "\0" @'
    is 9000000 eval 'build | grep -v ^Step | tr -dc @ | wc -c'
}

hostile_build() {
    host=${PWD%/*}/host; mkdir "$host"; echo 'FROM classified' >"$host/secret"
    ln -s "$host" out; ln -s "../../../../../../../../..$host" up; ln -s loop loop; mkfifo pipe; touch file
    for line in 'COPY out/secret /' 'COPY up/secret /' "COPY ../../../../../../../..$host /" 'RUN --mount=src=out,dst=/m true'; do
        steps "$line"; refused 'not found' build
    done
    steps 'COPY loop /'; refused Dockerfile:2 build
    steps 'RUN --network=host true'; refused 'not allowed' build
    steps 'RUN --security=insecure true'; refused 'not allowed' build
    tar cf ../evil.tar out --transform 's,^file,out/planted,' file pipe
    for name in out/secret pipe; do refused 'Cannot locate' shoal build -f $name - <../evil.tar; done
    cp ../evil.tar .; truncate -s 20G holes
    steps 'COPY . /' 'COPY file /up/' 'ADD evil.tar /' 'WORKDIR /out/dir'; build
    is 'dir file planted' within "ls $host"; is secret ls "$host"
}

sources_from_servers() {
    export GIT_CONFIG_GLOBAL=/dev/null EMAIL=a@b
    mkdir ../www app; steps 'COPY . /app/'; mv Dockerfile app; touch app/kept app/left; echo left >app/.dockerignore
    git init -qb topic; git add .; git -c user.name=a -c user.email=a@b commit -qm a
    git clone -q --bare . ../www/repo.git; git -C ../www/repo.git update-server-info; tar czf ../www/app.tgz -C app .
    shoal run -d --network host -v "$PWD/../www:/www" busybox httpd -f -p 8000 -h /www
    url=http://127.0.0.1:8000; soon eval "curl --noproxy '*' -sfI $url/app.tgz"
    shoal build -t built $url/repo.git#topic:app; is 'Dockerfile kept' within 'ls /app'
    shoal build -t built $url/app.tgz; is 'Dockerfile kept left' within 'ls /app'
    steps "ADD --checksum=sha256:$(sha256sum <../www/app.tgz | head -c 64) $url/app.tgz /d/" "ADD $url/repo.git /d/"
    cp Dockerfile ../www; shoal build --network host -t built $url/Dockerfile; is 'app app.tgz' within 'ls -A /d'
    shoal build --provenance=true -o ../out "http://me:hush@127.0.0.1:8000/repo.git#topic:app"
    has "\"sha1\":\"$(git rev-parse HEAD)" cat ../out/provenance.json; no_match hush ../out/provenance.json
    steps "ADD $url/app.tgz?token=hush /"; shoal build --allow network.host --provenance=true -o ../added .
    has "\"uri\":\"$url/app.tgz\"" cat ../added/provenance.json; cp ../www/Dockerfile .
    echo >>../www/app.tgz; refused 'digest mismatch' build --network host
    for server in 127.0.0.1 localhost 0.0.0.0 '[::ffff:127.0.0.1]'; do
        steps "ADD http://$server:8000/app.tgz /"; refused 'build with `--network host`' build
    done
    ip addr add 10.9.9.9/32 dev lo; ip addr add 169.254.169.254/32 dev lo
    steps 'ADD http://169.254.169.254:8000/app.tgz /'; refused 'build with `--network host`' build
    steps 'ADD http://10.9.9.9:8000/app.tgz /'; build
}

logins_by_secrets() {
    export GIT_CONFIG_GLOBAL=/dev/null; git() { command git -c user.name=a -c user.email=a@b "$@"; }
    mkdir ../www; steps 'COPY . /app/'; git init -q; git add .; git commit -qm a; git tag -am a v1; echo text >../www/file
    git clone -q --bare . ../www/repo.git; git -C ../www/repo.git update-server-info; echo /:x-access-token:hush >../users
    shoal run -d --network host -v "$PWD/..:/top" busybox httpd -f -p 8000 -h /top/www -c /top/users
    url=http://127.0.0.1:8000; soon eval "curl --noproxy '*' -sI $url"
    HEADER="Basic $(printf x-access-token:hush | base64)"; export TOKEN=hush HEADER
    refused 'git fetch' shoal build $url/repo.git
    refused 'git fetch' shoal build --secret id=GIT_AUTH_TOKEN.elsewhere,env=TOKEN $url/repo.git
    shoal build -t built --secret id=GIT_AUTH_TOKEN,env=TOKEN --build-arg BUILDKIT_CONTEXT_KEEP_GIT_DIR=1 $url/repo.git#v1
    within 'test -e /app/.git/refs/tags/v1 && ! grep -ri -e hush -e authorization /app'
    refused 'use true or false' shoal build "$url/repo.git?submodules=yes"
    refused 'not match the given checksum' shoal build --secret id=GIT_AUTH_TOKEN,env=TOKEN "$url/repo.git?checksum=000000000"
    steps "ADD $url/repo.git /r" "ADD $url/file /"
    refused 401 build --network host --secret id=GIT_AUTH_HEADER.127.0.0.1:8000,env=HEADER
    build --network host --secret id=GIT_AUTH_TOKEN,env=TOKEN --secret id=HTTP_AUTH_HEADER_127.0.0.1,env=HEADER
    is 'text Dockerfile' within 'cat /file; ls -A /r'
}

# shellcheck disable=SC2064 # The trap keeps the process ids of this moment.
clone_over_ssh() {
    export GIT_CONFIG_GLOBAL=/dev/null; top=${PWD%/*}
    mkdir -p "$top/home/.ssh" "$top/repo"; echo cloned >"$top/repo/file"
    (cd "$top/repo"; git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm a)
    ssh-keygen -q -t ed25519 -N '' -f "$top/key"; cp "$top/key.pub" "$top/home/.ssh/authorized_keys"
    dropbearkey -t ed25519 -f "$top/host"; echo "root:x:0:0::$top/home:/bin/sh" >"$top/passwd"
    unshare -m sh -c "mount --bind $top/passwd /etc/passwd && exec /usr/sbin/dropbear -FEs -r $top/host -P $top/pid -p 127.0.0.1:2222" >"$top/log" 2>&1 &
    server=$!; ssh-agent -D -a "$top/agent" >/dev/null 2>&1 &
    trap "kill $server $!" EXIT; export SSH_AUTH_SOCK=$top/agent
    soon eval "test -S $top/agent && ssh-keyscan -p 2222 127.0.0.1 2>/dev/null | grep -q ed25519"
    steps "ADD ssh://root@127.0.0.1:2222$top/repo /r"
    refused 'build with `--ssh default`' build
    refused 'Permission denied' build --ssh default
    ssh-add -q "$top/key"; build --ssh default; is cloned within 'cat /r/file'
}
