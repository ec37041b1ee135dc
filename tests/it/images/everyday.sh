# shellcheck shell=dash
# The scripts of everyday.rs.
# shellcheck disable=SC2154 # The test or its prelude sets `socket`.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
commit_and_export() {
    shoal run --name first busybox sh -c 'mkdir -p /d/sub; touch /d/old /d/sub/old /gone'
    shoal commit first base
    shoal run --name box -e A=1 base sh -ec 'rm -r /d /gone; mkdir -p /d/sub; cd /d
            echo x >a; busybox ln a b; busybox chown 7:8 a; chmod 4750 a; busybox mkfifo pipe
            echo end | dd of=holes bs=1M seek=20480'
    is 'C /d A /d/a A /d/b A /d/holes D /d/old A /d/pipe C /d/sub D /d/sub/old D /gone' shoal diff box
    shoal commit -a me -m why -c 'ENV B=$A' box committed
    is 'me why' shoal inspect committed -f '{{.Author}} {{.Comment}}'
    is 1 shoal run --rm committed sh -c 'echo $B'
    shoal export box | shoal import - exported
    id=$(shoal images -q committed)
    shoal save -o one.tar committed exported; shoal rmi committed exported; gzip -1 <one.tar | shoal load
    is "${id:?}" shoal images -q committed
    shoal save committed exported | cmp - one.tar
    for image in committed exported; do
        is 'a b holes pipe sub 2 7:8 4750 end' shoal run --rm -w /d $image sh -ec \
            'ls; ls sub; test ! -e /gone; stat -c "%h %u:%g %a" b; tail -c 4 holes'
    done
    idle live; shoal exec live touch /new; shoal commit live snapshot
    is running shoal inspect live -f '{{.State.Status}}'
    is /new shoal run --rm snapshot ls /new
}

xz_and_bzip2() {
    mkdir app; head -c 300000 /dev/urandom >app/noise; printf 'FROM busybox\nCOPY noise /\n' >app/Dockerfile
    sum=$(sha256sum <app/noise); has_noise() { has "$sum" shoal run --rm "$1" sh -c 'sha256sum </noise'; }
    for program in xz bzip2; do
        tar -C app -c . | $program -1 >context
        shoal build -t built - <context; has_noise built
        curl -fsS --unix-socket "$socket" -H content-type:application/x-tar --data-binary @context 'http://x/build?t=classic'
        has_noise classic
        shoal save built | $program -1 >saved; shoal rmi built classic; shoal load -i saved; has_noise built
        shoal create --name box built true; shoal export box | $program -1 | shoal import - imported; shoal rm box
        has_noise imported
        head -c -9000 saved >./cut; refused 'damaged' shoal load -i cut; refused 'damaged' shoal import cut
    done
}

through_skopeo() {
    shoal run --name box busybox touch /new; shoal commit box own:1; shoal save -o own.tar own
    for format in docker-archive oci-archive; do
        skopeo --insecure-policy copy -q $format:own.tar $format:$format.tar:docker.io/library/own:1
        shoal rmi own:1; shoal load -i $format.tar
        is /new shoal run --rm own:1 ls /new
    done
}

removed_image() {
    shoal run --name first busybox touch /mark; shoal commit first own >id; shoal rm first
    refused 'dependent child images' shoal rmi -f "$(shoal images -q busybox)"
    shoal run -d --name one own sleep 1000; shoal create --name two own ls /mark
    refused 'cannot be forced' shoal rmi -f "$(cat id)"
    shoal kill one
    refused 'is using its referenced image' shoal rmi own
    has "Deleted: $(cat id)" shoal rmi -f own
    refused 'No such image' shoal image inspect "$(cat id)"
}

private_registry() {
    export DOCKER_CONFIG=$PWD
    echo "FROM $R/team/db:1" >Dockerfile
    refused 'access denied' shoal build - <Dockerfile
    shoal login -u user -p myPassword "$R"
    has 'Successfully built' shoal build - <Dockerfile
    is team/web shoal search --format '{{.Name}}' "$R/web"
    shoal pull -a "$R/team/web"; shoal image inspect "$R/team/web:1" "$R/team/web:2"
}
