//! Hostile input, and builds that are cut short.

use super::scene;
use crate::harness::host_script;

/// A build with every kind of step, for a daemon that the script starts itself.
const EVERY_STEP: &str = r#"
export DOCKER_BUILDKIT=0; root=/var/lib/small; mkdir $root context; mount -t tmpfs -o size=200m small $root
(cd context; head -c 200000 /dev/urandom >noise; tar czf noise.tgz noise
printf '%s\n' 'FROM busybox AS first' 'WORKDIR /w' 'COPY noise .' 'RUN --mount=type=cache,target=/c --mount=target=/m cat noise /m/noise >two' \
    'FROM busybox' 'ADD noise.tgz /' 'COPY --link --from=first /w/two /' 'CMD ["wc", "-c", "/two"]' >Dockerfile)
start() { up --data-root $root; }
left() { docker ps -aq || return; ls $root/build/tmp $root/images/tmp 2>/dev/null | grep -v -e : -e '^$' || true; }
whole() { is '400000 /two' docker run --rm built; docker rmi built; }
start
"#;

/// Kills the daemon after each `stride`th line of a build's output.
fn killed(stride: u32) {
    let script = r#"
        lines=$(docker build -t built context | wc -l); whole
        for line in $(seq 1 $stride $lines); do
            docker builder prune -af
            docker build -t built context 2>&1 | { for i in $(seq $line); do read -r; done; kill -9 $daemon; cat; }
            wait $daemon || true; start
            soon is '' left; is '' docker images -qf dangling=true
            [ -z "$(docker images -q built)" ] || whole
            docker build -t built context; whole
        done
        docker system prune -af; is '' ls $root/images/snapshots; down"#;
    host_script::play(&format!("{EVERY_STEP}stride={stride}{script}"));
}

/// Gives a build more and more of what `df` calls `column`, until it succeeds.
fn starved(option: &str, column: &str, unit: &str, stride: u32) {
    let script = r#"
        for room in $(seq 0 $stride 100000); do
            mount -o remount,$option=$(($(df --output=$column $root | tail -1) + room))$unit $root
            docker build --force-rm -t built context >said 2>&1 && built=yes || built=
            mount -o remount,size=200m,nr_inodes=100000 $root
            soon is '' left
            [ -z "$built" ] || break
            grep -qi 'no space left\|disk is full' said || { cat said; false; }
            is '' docker images -q built; docker builder prune -af
        done
        [ $room -gt $stride ]; whole; down"#;
    host_script::play(&format!(
        "{EVERY_STEP}option={option} column={column} unit={unit} stride={stride}{script}"
    ));
}

mod ci {
    use super::*;

    #[test]
    fn root_malformed_dockerfiles_and_bombs_get_an_error() {
        scene(
            r#"
        refused() { words=$1; shift; steps "$@"; fails "$words" build -q; }
        refused 'line 2: unknown instruction: RUM' 'RUM x'
        refused 'line 3: unterminated heredoc' '' 'RUN <<END' x
        refused 'line 2: unknown flag: --form' 'COPY --form=a b c'
        refused "Dockerfile:2: ENV A=\${B: failed to process" 'ENV A=${B'
        refused 'must be defined before' 'COPY --from=first a b'
        refused 'Dockerfile:2: RUN --mount=type=nfs' 'RUN --mount=type=nfs,target=/m true'
        refused Dockerfile:2 'RUN ["/absent"]'
        refused Dockerfile:3 'USER absent' 'RUN true'
        refused 'bytes' 'ENV A=aaaaaaaa' "$(yes 'ENV A=$A$A$A$A$A$A$A$A' | head -20)"
        refused 'exceed the budget' 'ARG A=aaaaaaaa' "$(yes 'ARG A=$A$A$A$A' | head -8)" "COPY $(yes '$A' | head -900 | xargs) /"
        refused Dockerfile:2 "COPY --from=$(shoal images -q busybox | cut -c1-11) /bin /b"
        refused 'more than 512 stages' "$(yes 'FROM first' | head -600)"
        yes 'LABEL a=b' | head -100000 >>Dockerfile; fails 'more than 4000 instructions' build -q
        head -c 5000000 /dev/zero >Dockerfile; fails 'larger than' build -q
        head -c 3000 /bin/sh >Dockerfile; fails 'parse error on line' build -q
        head -c 300000 /dev/urandom >noise; tar cz noise | head -c 200000 >cut.tgz
        refused Dockerfile:2 'ADD cut.tgz /'
        tar c Dockerfile noise | head -c 100000 >../cut.tar; fails '' shoal build -t built - <../cut.tar
        tar cf deep.tar --transform "s,^,$(printf 'd/%.0s' $(seq 1000))," noise
        refused Dockerfile:2 'ADD deep.tar /'
        is '' shoal images -q built; soon nothing_left
    "#,
        );
    }

    #[test]
    fn root_all_words_of_a_build_share_one_budget() {
        scene(
            r#"
        value="V=$(printf 'a%.0s' $(seq 4700))"; words() { yes "$1" | head -$2 | tr '\n' ' '; }
        steps "ARG $value" "COPY $(words '${X:+${V%%*b}}' 15000) /"
        fails 'exceed the budget' build -q & first=$!
        fails 'exceed the budget' build -q; wait $first

        # Each trigger fits, and so does each stage.
        steps "ENV $value" "ONBUILD LABEL a=\"$(words '${X:+$V}' 5000)\""; shoal build -qt parent .
        echo 'FROM parent AS a' >Dockerfile; build -q
        printf '%s\n' 'FROM parent AS b' 'FROM parent' 'COPY --from=a /bin/sh /a' 'COPY --from=b /bin/sh /b' >>Dockerfile
        fails 'exceed the budget' build -q

        steps "ARG $value"; sed -i "1i ARG $value" Dockerfile; echo "ARG W=\"$(words '${X:+$V}' 15000)\"" >>Dockerfile
        fails 'exceed the budget' build --call outline
    "#,
        );
    }

    #[test]
    fn root_builds_that_compute_leave_the_daemon_free_and_end_with_their_client_or_sigterm() {
        host_script::play(
            r#"
        # Each of 5,000 long names is compared with 2,000 stars, which takes minutes.
        mkdir context; (cd context; seq -f %0200g 5000 | xargs touch); root=/var/lib/small
        printf 'FROM scratch\nCOPY --exclude=%sx . /\n' "$(printf '**%.0s' {1..2000})" >context/Dockerfile
        begin() { DOCKER_BUILDKIT=0 docker build context >said$1 2>&1 & clients+=($!); soon grep -q COPY said$1; }
        up --data-root $root
        begin 1; begin 2; begin 3; is '' docker ps -q
        kill -0 "${clients[@]}"; kill "${clients[@]}"; soon is '' ls $root/build/tmp
        begin 4; down; no_match 'Successfully built' said?"#,
        );
    }

    #[test]
    fn root_the_client_follows_no_link_out_of_a_repository() {
        scene(
            r#"
        export WORD='[classified'; echo "$WORD" >../private; mkdir inside; echo 'FROM busybox' >inside/file
        refused() { fails 'a link that leads out' "$@"; case $got in *classified*) wrong "$@";; esac; }
        for target in /proc/self/environ ../private; do
            ln -s $target Dockerfile; refused build; refused build -f Dockerfile; refused build --check; rm Dockerfile
            for name in .dockerignore Dockerfile.dockerignore; do
                steps; ln -s $target $name; refused build; rm $name Dockerfile
            done
            echo 'services: {}' >compose.yaml; ln -s $target .env; refused shoal stack config -c compose.yaml; rm .env
        done
        ln -s $PWD/inside/file Dockerfile; echo inside >inside/rules; ln -s inside/rules .dockerignore; build -q
        cp inside/file ../outside; build -qf ../outside; cat ../outside | build -qf /dev/stdin
    "#,
        );
    }

    #[test]
    fn root_a_sparse_file_of_292_gib_stays_sparse() {
        scene(
            r#"
        truncate -s 292G holes; echo end >>holes; tar cSf holes.tar holes
        steps 'COPY holes /a' 'ADD holes.tar /' 'RUN busybox truncate -s 292G /made' 'FROM busybox' 'COPY --from=first /a /holes /made /'
        build
        is '313532612612 313532612612 313532612608 end' within 'stat -c %s /a /holes /made; tail -c 4 /a'
        test $(du -sm $(shoal info -f '{{.DockerRootDir}}')/images | cut -f1) -lt 50
        # Holes in a cache mount must not push it out of the cache.
        steps 'RUN --mount=type=cache,dst=/c busybox truncate -s 292G /c/holes'; build
        steps 'RUN --mount=type=cache,dst=/c test -e /c/holes'; build
    "#,
        );
    }

    #[test]
    fn root_links_swapped_while_the_context_is_read_lead_nowhere() {
        scene(
            r#"
        mkdir ../host dir; for i in $(seq 50); do echo classified >../host/$i; echo plain >dir/$i; done
        ln -s ${PWD%/*}/host link
        perl -e 'rename "dir", "aside" and rename "link", "dir" and rename "dir", "link" and rename "aside", "dir" until -e "../stop" or time > $^T + 60' >/dev/null 2>&1 &
        trap 'touch ../stop; wait' EXIT
        steps 'COPY . /c/'; built=0
        for i in $(seq 10); do build -q && built=1; done
        is 1 echo $built
        no_match -rl classified $(shoal info -f '{{.DockerRootDir}}')/images
    "#,
        );
    }

    #[test]
    fn root_git_urls_reach_neither_programs_nor_files_of_the_host() {
        scene(
            r#"
        export GIT_CONFIG_GLOBAL=/dev/null EMAIL=a@b; top=${PWD%/*}; url=http://127.0.0.1:8000
        commit() { git -c user.name=a -c user.email=a@b commit -qm a; }
        publish() { commit; git clone -q --bare . $top/www/$1.git; git -C $top/www/$1.git update-server-info; }
        mkdir ../www; git init -q ../private; (cd ../private; echo 'FROM classified' >Dockerfile; git add .; commit)
        git init -qb main ../repo; cd ../repo; steps 'COPY . /r'; ln -s $top/private out; git add .; publish links
        git update-index --add --cacheinfo 160000,$(git -C ../private rev-parse HEAD),sub
        for kind in "file $top/private" "ext ext::touch $top/hit"; do
            printf '[submodule "sub"]\npath = sub\nurl = %s\n' "${kind#* }" >.gitmodules; git add .gitmodules; publish ${kind%% *}
        done
        cd ../context
        shoal run -d --network host -v $top/www:/www busybox httpd -f -p 8000 -h /www; soon eval "curl --noproxy '*' -sfI $url/links.git/HEAD"
        for address in "$url/links.git#--upload-pack=touch\${IFS}$top/hit" "$url/links.git?ref=-o" "$url/links.git#main:out" \
            "$url/links.git#main:../../../../../../..$top/private" "$url/links.git?subdir=$top/private" $url/file.git $url/ext.git \
            "ssh://-oProxyCommand=touch\${IFS}$top/hit/x" "git@-oProxyCommand=false:x" file://$top/private/.git; do
            fails '' shoal build "$address"; case $got in *classified*) wrong $address;; esac
            steps "ADD '$address' /r"; fails Dockerfile:2 build
        done
        test ! -e $top/hit
        steps "ADD git@127.0.0.1:x.git /r"; fails 'ADD over ssh needs your agent' build
        steps "ADD --keep-git-dir=true http://me:classified@127.0.0.1:8000/links.git?branch=main /r"
        build; within 'test -e /r/.git/HEAD && ! grep -r classified /r/.git'
        has 'Using cache' build
    "#,
        );
    }

    #[test]
    fn root_ctrl_c_ends_every_process_of_a_build() {
        scene(
            r#"
        # A shell starts its background jobs deaf to SIGINT.
        begin() { env --default-signal=INT "$0" build . >../said 2>&1 & client=$!; }
        count() { grep -lsa "$1" /proc/[0-9]*/cmdline | wc -l; }
        mark=$(shuf -i 100000-999999 -n 1); stubborn="trap '' INT TERM; busybox setsid sleep ${mark}1 & sleep ${mark}1"
        socat TCP-LISTEN:8000,fork,reuseaddr OPEN:/dev/null,ignoreeof >/dev/null 2>&1 & server=$!; trap 'kill $server' EXIT
        soon eval 'ss -ltn | grep -q :8000'
        steps "RUN $stubborn" 'FROM busybox' "RUN $stubborn; true" 'FROM busybox' "ADD http://127.0.0.1:8000/${mark}2.git /" \
            'FROM busybox' 'ADD http://127.0.0.1:8000/file /' 'COPY --from=0 /bin /a' 'COPY --from=1 /bin /b' 'COPY --from=2 /bin /c'
        begin; soon eval "test \$(count '^sleep.$mark[1]') = 4 -a \$(ss -Htn state established dport 8000 | wc -l) = 2"
        kill -INT $client
        soon eval "test \$(count '$mark[12]') = 0 -a \$(ss -Htn state established dport 8000 | wc -l) = 0"; soon nothing_left
    "#,
        );
    }

    #[test]
    fn root_helpers_of_git_end_with_a_killed_daemon() {
        host_script::play(
            r#"
        socat TCP-LISTEN:8000,fork,reuseaddr OPEN:/dev/null,ignoreeof >/dev/null 2>&1 & server=$!; trap 'kill $server' EXIT
        callers() { ss -Htn state established dport 8000 | wc -l; }
        soon eval 'ss -ltn | grep -q :8000'; up
        printf 'FROM busybox\nADD http://127.0.0.1:8000/silent.git /\n' | DOCKER_BUILDKIT=0 docker build - &
        soon is 1 callers; crash; soon is 0 callers
        up; down"#,
        );
    }

    #[test]
    fn root_a_daemon_killed_during_a_build_leaves_nothing_half_made() {
        killed(11);
    }

    #[test]
    fn root_a_full_disk_fails_a_build_clearly_until_there_is_room() {
        starved("size", "used", "k", 700);
    }

    #[test]
    fn root_an_excluded_archive_stays_out_and_a_cache_mount_of_a_file_can_be_pruned() {
        scene(
            r#"
        touch private; tar czf a.tgz private; rm private
        steps 'ADD --exclude=*.tgz * /app/' 'RUN --mount=type=cache,from=busybox,source=/etc/passwd,target=/x true'
        build; is Dockerfile within 'ls /app'
        shoal builder prune -af
    "#,
        );
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_repository_that_names_a_billion_files_gets_an_error() {
        scene(
            r#"
        export GIT_CONFIG_GLOBAL=/dev/null; git init -q --bare ../www/bomb.git; cd ../www/bomb.git
        entry="100644 blob $(git hash-object -w /dev/null)"
        for level in $(seq 9); do
            tree=$(for i in $(seq 0 9); do printf "$entry\t%0250d\n" $i; done | git mktree); entry="040000 tree $tree"
        done
        git update-ref HEAD $(git -c user.name=a -c user.email=a@b commit-tree -m a $tree); git update-server-info
        shoal run -d --network host -v ${PWD%/*}:/www busybox httpd -f -p 8000 -h /www
        url=http://127.0.0.1:8000/bomb.git; soon eval "curl --noproxy '*' -sfI $url/HEAD"
        fails 'memory' shoal build $url
    "#,
        );
    }

    #[test]
    fn root_a_daemon_killed_in_every_step_leaves_nothing_half_made() {
        killed(1);
    }

    #[test]
    fn root_a_build_fails_clearly_at_each_file_that_the_disk_refuses() {
        starved("nr_inodes", "iused", "", 1);
    }
}
