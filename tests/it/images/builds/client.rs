//! The options of `shoal build`.

use super::scene;

#[test]
fn root_check_names_broken_rules_and_builds_nothing() {
    scene(
        r#"
        echo key >.dockerignore; touch key
        steps 'env A $PAHT' 'COPY key /' 'RUN exit 1'
        fails "Check complete, 4 warnings have been found!" build --check
        fails "
WARNING: UndefinedVar - https://docs.docker.com/go/dockerfile/rule/undefined-var/
Usage of undefined variable '\$PAHT' (did you mean \$PATH?)
Dockerfile:2
--------------------
   1 |     FROM busybox AS first
   2 | >>> env A \$PAHT" build --check
        fails CopyIgnoredFile build --call check
        is 'Check complete, no warnings found.' build --check --build-arg BUILDKIT_DOCKERFILE_CHECK=skip=all
        printf '# check=error=true\nFROM busybox\nCMD true\n' >Dockerfile
        fails 'JSONArgsRecommended: JSON arguments recommended for CMD' build
        is '' shoal images -q built
        sed -i 1d Dockerfile; has '1 warning found' build --progress plain
    "#,
    );
}

#[test]
fn root_progress_comes_in_each_style() {
    scene(
        r#"
        steps 'RUN echo one; printf two >&2'
        build --progress plain --compress --metadata-file ../about 2>../said
        is '#1 [1/2] FROM busybox AS first #1 DONE s #2 [2/2] RUN echo one; printf two >&2 #2 one #2 two #2 DONE s' \
            sed -E '$d; s/[0-9]+\.[0-9]+//' ../said
        has "$(shoal inspect -f '{{.Id}}' built)" cat ../about
        has '#2 CACHED' build --progress plain
        has '=> CACHED [2/2] RUN echo one' build --progress tty
        has '[+] Building' script -qec "$0 build ." /dev/null
        is '' build --progress none
        has '"cached":true' build --progress rawjson
        steps 'RUN echo raw'; has "\"data\":\"$(echo raw | base64)" build --progress rawjson
        steps 'RUN echo why; false'; fails '  | why' build --progress tty
    "#,
    );
}

#[test]
fn root_a_step_gets_more_rights_only_if_it_asks_and_the_client_allows() {
    scene(
        r#"
        try='mount -t tmpfs x /var'
        steps "RUN --security=insecure $try" "RUN ! $try"
        build --allow security.insecure
        fails 'build with `--allow security.insecure`' build
        fails 'not allowed' build --allow network.host
        own=$(readlink /proc/self/ns/net); seen='"$(busybox readlink /proc/self/ns/net)"'
        steps "RUN --network=host test $seen = '$own'" "RUN test $seen != '$own'"
        build --allow network.host
        steps 'RUN grep -q "NoNewPrivs:.1" /proc/self/status'; build --security-opt no-new-privileges
    "#,
    );
}

#[test]
fn root_calls_describe_a_dockerfile_and_build_nothing() {
    scene(
        r#"
        steps '# WHO is greeted' 'ARG WHO=you' 'RUN --mount=type=secret,id=key,required --mount=type=secret,src=other,required=False false' \
            'FROM busybox AS unused' 'ARG OTHER' '# last is shipped' 'FROM first AS last' 'RUN --mount=type=ssh false'
        is 'TARGET DESCRIPTION first unused last (default) is shipped' build --call targets
        is 'BUILD ARG VALUE DESCRIPTION WHO me is greeted SECRET REQUIRED key true other SSH REQUIRED default' \
            build --call outline --build-arg WHO=me --attest type=sbom,disabled=true
        is '' shoal images -q built
    "#,
    );
}
