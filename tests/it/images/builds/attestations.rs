//! Provenance and SBOMs, as a registry and a directory get them.

use super::{PRELUDE, scene};
use crate::harness::on_host::on_host;
use crate::harness::registry::{REGISTRY, Registry, Users};
use crate::harness::{script, with_hosts};

const SCANNER: &str = script!("attestations.sh", "build_scanner");

#[test]
fn root_attestations_name_the_manifest_that_a_registry_gets() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        let script = script!("attestations.sh", "in_a_registry");
        on_host(test, &format!("{PRELUDE}{SCANNER}hub={REGISTRY}{script}")).await;
        registry.stop(test).await;
    });
}

#[test]
fn root_attestations_are_exported_as_files_and_a_generator_is_not_trusted() {
    let script = script!("attestations.sh", "as_files");
    scene(&format!("{SCANNER}{script}"));
}
