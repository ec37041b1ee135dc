//! Provenance and SBOMs, as a registry and a directory get them.

use super::{PRELUDE, scene};
use crate::containers::flags::on_host;
use crate::harness::registry::{REGISTRY, Registry, Users};
use crate::harness::with_hosts;

/// Builds the image `scanner`, whose SBOM is the file `/made`. The parameter `DO` is a command that it runs last.
const SCANNER: &str = r#"
cat >scan <<'END'
cd $BUILDKIT_SCAN_DESTINATION
echo '{"predicateType":"https://spdx.dev/Document","predicate":{"name":"'$(cat $BUILDKIT_SCAN_SOURCE/made)'"}}' >sbom.spdx.json
eval "$BUILDKIT_SCAN_DO"
END
steps 'COPY scan /' 'USER web' 'ENTRYPOINT ["sh", "-e", "/scan"]'; shoal build -t scanner .
steps 'ARG WHO' 'RUN --mount=type=secret,id=key echo found >/made'
"#;

#[test]
fn root_attestations_name_the_manifest_that_a_registry_gets() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        let script = r#"
            oci=application/vnd.oci.image; echo classified >../key
            get() { curl -sf --noproxy '*' -H "Accept: $oci.index.v1+json" -H "Accept: $oci.manifest.v1+json" http://$hub/v2/$1; }
            digests() { get $1 | grep -o 'sha256:[0-9a-f]*'; }
            # Prints the blobs of the attestation, after checking that the index and both statements name the image.
            said() {
                image=$(digests $1/manifests/latest | head -1)
                test $(digests $1/manifests/latest | grep -c $image) = 2 || return
                for blob in $(digests $1/manifests/$(digests $1/manifests/latest | grep -v $image)); do get $1/blobs/$blob; echo; done >../blobs
                test $(grep -c "\"sha256\":\"${image#sha256:}" ../blobs) = 2 && cat ../blobs
            }
            shoal build -t $hub/app --push --provenance mode=max --sbom generator=scanner --secret id=key,src=../key \
                --build-arg WHO=me --build-arg http_proxy=classified .
            has '"predicate":{"name":"found"}' said app
            for text in '"os":"unknown"' '"build-arg:WHO":"me"' pkg:docker/busybox@latest "$(base64 -w0 Dockerfile)"; do
                has "$text" cat ../blobs
            done
            no_match classified ../blobs
            has attestation-manifest get app/manifests/latest

            shoal save -o ../saved.tar $hub/app; shoal rmi -f $(shoal inspect -f '{{.Id}}' $hub/app); shoal load -i ../saved.tar
            shoal tag $hub/app $hub/loaded; shoal push $hub/loaded; has slsa.dev/provenance/v1 said loaded
            shoal rmi -f $(shoal inspect -f '{{.Id}}' $hub/app); shoal pull $hub/app; is found shoal run --rm $hub/app cat /made"#;
        on_host(test, &format!("{PRELUDE}{SCANNER}hub={REGISTRY}{script}")).await;
        registry.stop(test).await;
    });
}

#[test]
fn root_attestations_are_exported_as_files_and_a_generator_is_not_trusted() {
    let script = r#"
        printf '%s\n' 'FROM scratch' 'COPY --from=first /made /' >>Dockerfile
        shoal build -o ../out --provenance true --sbom generator=scanner --build-arg WHO=classified .
        is 'made provenance.json sbom.spdx.json' ls ../out
        for file in provenance.json sbom.spdx.json; do has $(sha256sum <../out/made | head -c 64) cat ../out/$file; done
        no_match -e classified -e '"data"' ../out/provenance.json
        fails 'non-zero code: 3' build --sbom 'generator=scanner,DO=exit 3'
        fails '`link.spdx.json` is not an in-toto statement' build --sbom "generator=scanner,DO=busybox ln -s ${PWD%/*}/out/sbom.spdx.json link.spdx.json"
        fails '`version=v0.2` is not supported' build --provenance version=v0.2
        fails 'type `other` is not supported' build --attest type=other
        steps 'ARG BUILDKIT_SBOM_SCAN_STAGE=true'; fails 'only the result is scanned' build --sbom true
        is '' shoal images -q built; soon nothing_left"#;
    scene(&format!("{SCANNER}{script}"));
}
