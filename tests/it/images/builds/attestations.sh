# shellcheck shell=dash
# The scripts of attestations.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `hub`.
set -e

# Builds the image `scanner`, whose SBOM is the file `/made`. The parameter `DO` is a command that it runs last.
build_scanner() {
    cat >scan <<'END'
cd $BUILDKIT_SCAN_DESTINATION
echo '{"predicateType":"https://spdx.dev/Document","predicate":{"name":"'$(cat $BUILDKIT_SCAN_SOURCE/made)'"}}' >sbom.spdx.json
eval "$BUILDKIT_SCAN_DO"
END
    steps 'COPY scan /' 'USER web' 'ENTRYPOINT ["sh", "-e", "/scan"]'; shoal build -t scanner .
    steps 'ARG WHO' 'RUN --mount=type=secret,id=key echo found >/made'
}

in_a_registry() {
    oci=application/vnd.oci.image; echo classified >../key
    get() { curl -sf --noproxy '*' -H "Accept: $oci.index.v1+json" -H "Accept: $oci.manifest.v1+json" "http://$hub/v2/$1"; }
    digests() { get "$1" | grep -o 'sha256:[0-9a-f]*'; }
    # Prints the blobs of the attestation, after checking that the index and both statements name the image.
    said() {
        image=$(digests "$1/manifests/latest" | head -1)
        test "$(digests "$1/manifests/latest" | grep -c "$image")" = 2 || return
        for blob in $(digests "$1/manifests/$(digests "$1/manifests/latest" | grep -v "$image")"); do get "$1/blobs/$blob"; echo; done >../blobs
        test "$(grep -c "\"sha256\":\"${image#sha256:}" ../blobs)" = 2 && cat ../blobs
    }
    shoal build -t "$hub/app" --push --provenance mode=max --sbom generator=scanner --secret id=key,src=../key \
        --build-arg WHO=me --build-arg http_proxy=classified .
    has '"predicate":{"name":"found"}' said app
    for text in '"os":"unknown"' '"build-arg:WHO":"me"' pkg:docker/busybox@latest "$(base64 -w0 Dockerfile)"; do
        has "$text" cat ../blobs
    done
    no_match classified ../blobs
    has attestation-manifest get app/manifests/latest

    shoal save -o ../saved.tar "$hub/app"; shoal rmi -f "$(shoal inspect -f '{{.Id}}' "$hub/app")"; shoal load -i ../saved.tar
    shoal tag "$hub/app" "$hub/loaded"; shoal push "$hub/loaded"; has slsa.dev/provenance/v1 said loaded
    shoal rmi -f "$(shoal inspect -f '{{.Id}}' "$hub/app")"; shoal pull "$hub/app"; is found shoal run --rm "$hub/app" cat /made
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
as_files() {
    printf '%s\n' 'FROM scratch' 'COPY --from=first /made /' >>Dockerfile
    shoal build -o ../out --provenance true --sbom generator=scanner --build-arg WHO=classified .
    is 'made provenance.json sbom.spdx.json' ls ../out
    for file in provenance.json sbom.spdx.json; do has "$(sha256sum <../out/made | head -c 64)" cat ../out/$file; done
    no_match -e classified -e '"data"' ../out/provenance.json
    refused 'non-zero code: 3' build --sbom 'generator=scanner,DO=exit 3'
    refused '`link.spdx.json` is not an in-toto statement' build --sbom "generator=scanner,DO=busybox ln -s ${PWD%/*}/out/sbom.spdx.json link.spdx.json"
    refused '`version=v0.2` is not supported' build --provenance version=v0.2
    refused 'type `other` is not supported' build --attest type=other
    steps 'ARG BUILDKIT_SBOM_SCAN_STAGE=true'; refused 'only the final image is scanned' build --sbom true
    is '' shoal images -q built; soon nothing_left
}
