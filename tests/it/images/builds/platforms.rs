//! Several platforms in one build, annotations and media types. skopeo reads the results.

use super::PRELUDE;
use crate::harness::on_host::on_host;
use crate::harness::registry::{REGISTRY, Registry, Users};
use crate::harness::{script, with_hosts};

#[test]
fn root_one_build_serves_several_platforms() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        let script = script!("platforms.sh", "several_platforms");
        on_host(test, &format!("{PRELUDE}hub={REGISTRY}{script}")).await;
        registry.stop(test).await;
    });
}
