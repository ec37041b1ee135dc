# shellcheck shell=dash
# The scripts of client.rs.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
set -e

broken_rules() {
    echo key >.dockerignore; touch key
    steps 'env A $PAHT' 'COPY key /' 'RUN exit 1'
    refused "Check complete, 4 warnings have been found!" build --check
    refused "
WARNING: UndefinedVar - https://docs.docker.com/go/dockerfile/rule/undefined-var/
Usage of undefined variable '\$PAHT' (did you mean \$PATH?)
Dockerfile:2
--------------------
   1 |     FROM busybox AS first
   2 | >>> env A \$PAHT" build --check
    refused CopyIgnoredFile build --call check
    is 'Check complete, no warnings found.' build --check --build-arg BUILDKIT_DOCKERFILE_CHECK=skip=all
    printf '# check=error=true\nFROM busybox\nCMD true\n' >Dockerfile
    refused 'JSONArgsRecommended: JSON arguments recommended for CMD' build
    is '' shoal images -q built
    sed -i 1d Dockerfile; has '1 warning found' build --progress plain
}

progress_styles() {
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
    steps 'RUN echo why; false'; refused '  | why' build --progress tty
}

more_rights() {
    try='mount -t tmpfs x /var'
    steps "RUN --security=insecure $try" "RUN ! $try"
    build --allow security.insecure
    refused 'build with `--allow security.insecure`' build
    refused 'not allowed' build --allow network.host
    own=$(readlink /proc/self/ns/net); seen='"$(busybox readlink /proc/self/ns/net)"'
    steps "RUN --network=host test $seen = '$own'" "RUN test $seen != '$own'"
    build --allow network.host
    steps 'RUN grep -q "NoNewPrivs:.1" /proc/self/status'; build --security-opt no-new-privileges
}

describing_calls() {
    steps '# WHO is greeted' 'ARG WHO=you' 'RUN --mount=type=secret,id=key,required --mount=type=secret,src=other,required=False false' \
        'FROM busybox AS unused' 'ARG OTHER' '# last is shipped' 'FROM first AS last' 'RUN --mount=type=ssh false'
    is 'TARGET DESCRIPTION first unused last (default) is shipped' build --call targets
    is 'BUILD ARG VALUE DESCRIPTION WHO me is greeted SECRET REQUIRED key true other SSH REQUIRED default' \
        build --call outline --build-arg WHO=me --attest type=sbom,disabled=true
    is '' shoal images -q built
}
