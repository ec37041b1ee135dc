# shellcheck shell=dash
# The scripts of faults.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `got`.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
malformed_dockerfiles() {
    bad_steps() { words=$1; shift; steps "$@"; refused "$words" build -q; }
    bad_steps 'line 2: unknown instruction: RUM' 'RUM x'
    bad_steps 'line 3: unterminated heredoc' '' 'RUN <<END' x
    bad_steps 'line 2: unknown flag: --form' 'COPY --form=a b c'
    bad_steps "Dockerfile:2: ENV A=\${B: failed to process" 'ENV A=${B'
    bad_steps 'must be defined before' 'COPY --from=first a b'
    bad_steps 'Dockerfile:2: RUN --mount=type=nfs' 'RUN --mount=type=nfs,target=/m true'
    bad_steps Dockerfile:2 'RUN ["/absent"]'
    bad_steps Dockerfile:3 'USER absent' 'RUN true'
    bad_steps 'bytes' 'ENV A=aaaaaaaa' "$(yes 'ENV A=$A$A$A$A$A$A$A$A' | head -20)"
    bad_steps 'exceed the budget' 'ARG A=aaaaaaaa' "$(yes 'ARG A=$A$A$A$A' | head -8)" "COPY $(yes '$A' | head -900 | xargs) /"
    bad_steps Dockerfile:2 "COPY --from=$(shoal images -q busybox | cut -c1-11) /bin /b"
    bad_steps 'more than 512 stages' "$(yes 'FROM first' | head -600)"
    yes 'LABEL a=b' | head -100000 >>Dockerfile; refused 'more than 4000 instructions' build -q
    head -c 5000000 /dev/zero >Dockerfile; refused 'larger than' build -q
    head -c 3000 /bin/sh >Dockerfile; refused 'parse error on line' build -q
    head -c 300000 /dev/urandom >noise; tar cz noise | head -c 200000 >cut.tgz
    bad_steps Dockerfile:2 'ADD cut.tgz /'
    tar c Dockerfile noise | head -c 100000 >../cut.tar; refused '' shoal build -t built - <../cut.tar
    tar cf deep.tar --transform "s,^,$(printf 'd/%.0s' $(seq 1000))," noise
    bad_steps Dockerfile:2 'ADD deep.tar /'
    is '' shoal images -q built; soon nothing_left
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
shared_budget() {
    value="V=$(printf 'a%.0s' $(seq 4700))"; words() { yes "$1" | head "-$2" | tr '\n' ' '; }
    steps "ARG $value" "COPY $(words '${X:+${V%%*b}}' 15000) /"
    refused 'exceed the budget' build -q & first=$!
    refused 'exceed the budget' build -q; wait $first

    # Each trigger fits, and so does each stage.
    steps "ENV $value" "ONBUILD LABEL a=\"$(words '${X:+$V}' 5000)\""; shoal build -qt parent .
    echo 'FROM parent AS a' >Dockerfile; build -q
    printf '%s\n' 'FROM parent AS b' 'FROM parent' 'COPY --from=a /bin/sh /a' 'COPY --from=b /bin/sh /b' >>Dockerfile
    refused 'exceed the budget' build -q

    steps "ARG $value"; sed -i "1i ARG $value" Dockerfile; echo "ARG W=\"$(words '${X:+$V}' 15000)\"" >>Dockerfile
    refused 'exceed the budget' build --call outline
}

links_out_of_a_repository() {
    export WORD='[classified'; echo "$WORD" >../private; mkdir inside; echo 'FROM busybox' >inside/file
    leads_out() { refused 'link that points outside' "$@"; case $got in *classified*) wrong "$@";; esac; }
    for target in /proc/self/environ ../private; do
        ln -s $target Dockerfile; leads_out build; leads_out build -f Dockerfile; leads_out build --check; rm Dockerfile
        for name in .dockerignore Dockerfile.dockerignore; do
            steps; ln -s $target $name; leads_out build; rm $name Dockerfile
        done
        echo 'services: {}' >compose.yaml; ln -s $target .env; leads_out shoal stack config -c compose.yaml; rm .env
    done
    ln -s "$PWD/inside/file" Dockerfile; echo inside >inside/rules; ln -s inside/rules .dockerignore; build -q
    cp inside/file ../outside; build -qf ../outside; cat ../outside | build -qf /dev/stdin
}

sparse_file() {
    truncate -s 292G holes; echo end >>holes; tar cSf holes.tar holes
    steps 'COPY holes /a' 'ADD holes.tar /' 'RUN busybox truncate -s 292G /made' 'FROM busybox' 'COPY --from=first /a /holes /made /'
    build
    is '313532612612 313532612612 313532612608 end' within 'stat -c %s /a /holes /made; tail -c 4 /a'
    test "$(du -sm "$(shoal info -f '{{.DockerRootDir}}')/images" | cut -f1)" -lt 50
    # Holes in a cache mount must not push it out of the cache.
    steps 'RUN --mount=type=cache,dst=/c busybox truncate -s 292G /c/holes'; build
    steps 'RUN --mount=type=cache,dst=/c test -e /c/holes'; build
}

swapped_links() {
    mkdir ../host dir; for i in $(seq 50); do echo classified >"../host/$i"; echo plain >"dir/$i"; done
    ln -s "${PWD%/*}/host" link
    perl -e 'rename "dir", "aside" and rename "link", "dir" and rename "dir", "link" and rename "aside", "dir" until -e "../stop" or time > $^T + 60' >/dev/null 2>&1 &
    trap 'touch ../stop; wait' EXIT
    steps 'COPY . /c/'; built=0
    for i in $(seq 10); do build -q && built=1; done
    is 1 echo $built
    no_match -rl classified "$(shoal info -f '{{.DockerRootDir}}')/images"
}

hostile_git_urls() {
    export GIT_CONFIG_GLOBAL=/dev/null EMAIL=a@b; top=${PWD%/*}; url=http://127.0.0.1:8000
    commit() { git -c user.name=a -c user.email=a@b commit -qm a; }
    publish() { commit; git clone -q --bare . "$top/www/$1.git"; git -C "$top/www/$1.git" update-server-info; }
    mkdir ../www; git init -q ../private; (cd ../private; echo 'FROM classified' >Dockerfile; git add .; commit)
    git init -qb main ../repo; cd ../repo; steps 'COPY . /r'; ln -s "$top/private" out; git add .; publish links
    git update-index --add --cacheinfo "160000,$(git -C ../private rev-parse HEAD),sub"
    for kind in "file $top/private" "ext ext::touch $top/hit"; do
        printf '[submodule "sub"]\npath = sub\nurl = %s\n' "${kind#* }" >.gitmodules; git add .gitmodules; publish "${kind%% *}"
    done
    cd ../context
    shoal run -d --network host -v "$top/www:/www" busybox httpd -f -p 8000 -h /www; soon eval "curl --noproxy '*' -sfI $url/links.git/HEAD"
    for address in "$url/links.git#--upload-pack=touch\${IFS}$top/hit" "$url/links.git?ref=-o" "$url/links.git#main:out" \
        "$url/links.git#main:../../../../../../..$top/private" "$url/links.git?subdir=$top/private" $url/file.git $url/ext.git \
        "ssh://-oProxyCommand=touch\${IFS}$top/hit/x" "git@-oProxyCommand=false:x" file://$top/private/.git; do
        refused '' shoal build "$address"; case $got in *classified*) wrong "$address";; esac
        steps "ADD '$address' /r"; refused Dockerfile:2 build
    done
    test ! -e "$top/hit"
    steps "ADD git@127.0.0.1:x.git /r"; refused 'ADD over ssh needs your SSH agent' build
    steps "ADD --keep-git-dir=true http://me:classified@127.0.0.1:8000/links.git?branch=main /r"
    build; within 'test -e /r/.git/HEAD && ! grep -r classified /r/.git'
    has 'Using cache' build
}

interrupted_build() {
    # A shell starts its background jobs deaf to SIGINT.
    begin() { env --default-signal=INT "$0" build --network host . >../said 2>&1 & client=$!; }
    count() { grep -lsa "$1" /proc/[0-9]*/cmdline | wc -l; }
    mark=$(shuf -i 100000-999999 -n 1); stubborn="trap '' INT TERM; busybox setsid sleep ${mark}1 & sleep ${mark}1"
    socat TCP-LISTEN:8000,fork,reuseaddr OPEN:/dev/null,ignoreeof >/dev/null 2>&1 & server=$!; trap 'kill $server' EXIT
    soon eval 'ss -ltn | grep -q :8000'
    steps "RUN $stubborn" 'FROM busybox' "RUN $stubborn; true" 'FROM busybox' "ADD http://127.0.0.1:8000/${mark}2.git /" \
        'FROM busybox' 'ADD http://127.0.0.1:8000/file /' 'COPY --from=0 /bin /a' 'COPY --from=1 /bin /b' 'COPY --from=2 /bin /c'
    begin; soon eval "test \$(count '^sleep.${mark}[1]') = 4 -a \$(ss -Htn state established dport 8000 | wc -l) = 2"
    kill -INT $client
    soon eval "test \$(count '${mark}[12]') = 0 -a \$(ss -Htn state established dport 8000 | wc -l) = 0"; soon nothing_left
}

billion_files() {
    export GIT_CONFIG_GLOBAL=/dev/null; git init -q --bare ../www/bomb.git; cd ../www/bomb.git
    entry="100644 blob $(git hash-object -w /dev/null)"
    for _ in $(seq 9); do
        tree=$(for i in $(seq 0 9); do printf "$entry\t%0250d\n" "$i"; done | git mktree); entry="040000 tree $tree"
    done
    git update-ref HEAD "$(git -c user.name=a -c user.email=a@b commit-tree -m a "$tree")"; git update-server-info
    shoal run -d --network host -v "${PWD%/*}:/www" busybox httpd -f -p 8000 -h /www
    url=http://127.0.0.1:8000/bomb.git; soon eval "curl --noproxy '*' -sfI $url/HEAD"
    refused 'memory' shoal build $url
}
