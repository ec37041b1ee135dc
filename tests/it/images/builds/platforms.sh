# shellcheck shell=dash
# The scripts of platforms.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `hub`.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
several_platforms() {
    own=linux/$(shoal inspect -f '{{.Architecture}}' busybox); all=linux/arm/v6,$own,linux/arm/v7
    printf '%s\n' 'FROM --platform=$BUILDPLATFORM busybox' 'ARG TARGETPLATFORM' 'RUN echo $TARGETPLATFORM >/for' >Dockerfile
    remote() { name=$1; shift; NO_PROXY='*' no_proxy='*' skopeo inspect --tls-verify=false "$@" "docker://$hub/$name"; }
    shoal build --platform "$all" -t "$hub/app" --push --annotation index:top=1 --annotation 'manifest[linux/arm/v6]:old=2' \
        -o ../files -o type=oci,dest=../oci.tar .
    shoal tag "$hub/app" built
    is "${own:?}" within 'cat /for'
    is 'linux/arm/v6 linux/arm/v7' cat ../files/linux_arm_v6/for ../files/linux_arm_v7/for
    has '"variant":"v6"' skopeo --override-arch arm --override-variant v6 inspect --config --raw oci-archive:../oci.tar
    has '"top":"1"' remote app --raw
    NO_PROXY='*' no_proxy='*' skopeo --override-arch arm --override-variant v6 copy -q --src-tls-verify=false "docker://$hub/app" dir:../v6
    has '"old":"2"' cat ../v6/manifest.json; has tar+gzip cat ../v6/manifest.json

    # A build for one platform leaves the index of the others alone.
    shoal build -t "$hub/one" --platform "$own" -o type=registry,oci-mediatypes=false .
    has vnd.docker.distribution.manifest.v2 remote one --raw; has rootfs.diff.tar.gzip remote one --raw
    shoal build -t plain --platform "$own" .; shoal push "$hub/app"; has '"variant":"v7"' remote app --raw
    refused "need OCI media types" build --annotation a=b -o type=image,oci-mediatypes=false
    refused 'a push needs a name' shoal build -o type=registry .
    refused 'add it to --platform' build --annotation 'manifest[linux/s390x]:a=b'

    # Bases for other platforms come from the store or the registry, and take no name.
    copies() { printf 'FROM %s\nCOPY Dockerfile /\n' "$1" >Dockerfile; shift; rm -rf ../files; shoal build -o ../files "$@" .; }
    copies built --platform "$all"; is linux/arm/v6 cat ../files/linux_arm_v6/for
    copies "$hub/app" --pull --platform linux/arm/v6; is linux/arm/v6 cat ../files/for
    is "${own:?}" shoal run --rm "$hub/app" cat /for
    mkdir ../layout; tar -C ../layout -xf ../oci.tar
    copies base --build-context base=oci-layout://../layout:latest --platform linux/arm/v7; is linux/arm/v7 cat ../files/for
    shoal pull --platform linux/arm/v6 "$hub/app"; is v6 shoal inspect -f '{{.Variant}}' "$hub/app"
    refused "wanted linux/arm/v5, actual: linux/arm/v6" shoal create --pull never --platform linux/arm/v5 "$hub/app" true

    # A base of this node serves for a platform that admits its variant.
    printf 'FROM scratch\nCOPY Dockerfile /old\n' >Dockerfile; shoal build -t old --platform linux/arm/v6 .
    copies old --platform linux/arm; has scratch cat ../files/old

    # The header of a program for no machine.
    { printf '\177ELF'; head -c 200 /dev/zero; } >program; chmod +x program
    printf 'FROM scratch\nCOPY program /\nRUN ["/program"]\n' >Dockerfile
    refused "can't run programs for linux/s390x" build --platform linux/s390x
}
