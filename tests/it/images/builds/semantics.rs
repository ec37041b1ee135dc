//! Variables, mounts and downloads mean what they mean to BuildKit. `clients/scenes/same_builds.sh` compares with BuildKit itself.

use super::{PRELUDE, scene};
use crate::harness::with_hosts;

#[test]
fn root_the_later_of_arg_and_env_counts() {
    scene(
        r#"
        steps 'ENV B=base'; shoal build -t base .
        printf '%s\n' 'FROM base AS first' 'ENV V=a' 'ARG V=b B=arg PATH=/opt/x:$PATH W=1 KEPT=k' 'ENV W=2' \
            'RUN echo $V $B ${PATH%%:*} $W >/out' 'FROM first AS last' 'ARG TARGETSTAGE' \
            'RUN echo $V $KEPT $TARGETSTAGE $http_proxy >>/out' >Dockerfile
        build; is 'b arg /opt/x 2 a k last a base' within 'cat /out; echo $V $B'
        build --build-arg V=c --build-arg HTTP_PROXY=p; is 'c arg /opt/x 2 a k last p' within 'cat /out'
    "#,
    );
}

#[test]
fn root_a_cache_mount_follows_its_seed_and_is_emptied_by_no_cache() {
    scene(
        r#"
        steps 'COPY f /s/' 'FROM busybox' 'RUN --mount=type=cache,from=first,source=/s,target=/m cat /m/f >/out'
        for text in old new; do echo $text >f; build; is $text within 'cat /out'; done

        add='RUN --mount=type=cache,target=/c echo $N >>/c/all; cat /c/all >/out'
        steps 'ARG N' "$add" "$add"
        seen() { build "$@" >/dev/null; within 'cat /out'; }
        is '1 1' seen --build-arg N=1
        is '2 2' seen --build-arg N=2 --no-cache
        is '2 2 3 3' seen --build-arg N=3
        is '4 4' seen --build-arg N=4 --build-arg BUILDKIT_CACHE_MOUNT_NS=other
        is '5 5' seen --build-arg N=5 --no-cache-filter first
    "#,
    );
}

#[test]
fn root_mount_options_are_read_as_buildkit_reads_them() {
    scene(
        r#"
        echo 1 >a,b
        steps 'WORKDIR /w' 'ARG NAME=a,b UNSET' 'RUN --mount=type=bind ls /w >/out' \
            'RUN --mount=Type=Cache,dst=/c,ro=1,sharing=Locked ! touch /c/x' \
            'RUN --mount=src=$NAME,dst=/f,id=unused,from= --mount=type=cache,dst=/t --mount=type=tmpfs,dst=/t cat /f >>/out' \
            'COPY --chown=$UNSET --chmod=$UNSET a,b /'
        build; is 'Dockerfile a,b 1' within 'cat /out'
        steps 'RUN --mount=type=tmpfs true'; fails 'invalid mount target' build
        steps 'RUN --mount=dst=/m,colour=red true'; fails 'invalid mount option `colour=red`' build
    "#,
    );
}

#[test]
fn root_a_download_logs_in_and_has_the_time_and_the_name_that_its_server_gives_it() {
    scene(
        r#"
        mkdir ../www; echo text >'../www/a b'; echo '/:me:p@ss' >../www/httpd.conf
        shoal run -d --network host -v $PWD/../www:/www busybox httpd -f -p 8000 -h /www -c /www/httpd.conf
        url=http://me:p%40ss@127.0.0.1:8000/a%20b; soon eval "curl --noproxy '*' -sfI $url"
        steps "ADD $url /d/"
        for time in 1000000000 1100000000; do
            touch -d @$time '../www/a b'; build; is $time within 'stat -c %Y "/d/a b"'
        done
    "#,
    );
}

#[test]
fn root_commit_and_diff_leave_out_mount_points() {
    scene(
        r#"
        echo hush >secret; steps 'RUN mkdir /run; busybox ln -s /run /var/run'; build
        shoal run --name box -v $PWD/secret:/var/run/secrets/key -v data:/srv/data --tmpfs /t built touch /srv/own /empty
        is 'A /empty A /srv A /srv/own' shoal diff box
        shoal commit box built; is own within 'ls /run /srv | grep -v :; test ! -e /t'
    "#,
    );
}

#[test]
fn root_dockers_client_sends_a_dockerfile_from_its_input() {
    with_hosts(1, 0, &[], async |test| {
        let script = r#"
            printf 'FROM busybox\nCMD echo built\n' | DOCKER_BUILDKIT=0 docker build -t built -f - . >&2
            docker run --rm built"#;
        assert_eq!(test.docker_script(&format!("{PRELUDE}{script}")).await, "built\n");
    });
}
