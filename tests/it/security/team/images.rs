//! The builds and images of deployers.

use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::story::tell;
use crate::harness::with_hosts;

/// A second address at which the script makes the registry answer. It is in a range for
/// documentation, and so does not count as private.
const PUBLIC_REGISTRY: &str = "203.0.113.7:5000";

mod ci {
    use super::*;

    #[test]
    fn root_a_deployer_builds_and_runs_its_own_images_and_reaches_no_others() {
        let flags = ["--insecure-registry", REGISTRY, "--insecure-registry", PUBLIC_REGISTRY];
        with_hosts(1, 0, &flags, async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(1).await;
            let registry = Registry::start(test, Users::Basic).await;
            for tag in ["1", "2"] {
                registry.push("app", tag, &[noise_layer(&format!("noise{tag}"), 1_000).0]);
            }
            let variables =
                [("PRIVATE", REGISTRY.to_owned()), ("PUBLIC", PUBLIC_REGISTRY.to_owned())];
            tell(
                test,
                "security/team/images names caches options contexts turns locked network registries",
                &variables,
            )
            .await;
            registry.stop(test).await;
        });
    }

    #[test]
    fn root_what_a_stack_has_left_is_removed_and_another_builder_confines_a_deployer_too() {
        with_hosts(1, 1, &["--image-keep-hours", "0"], async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(2).await;
            tell(test, "security/team/images leftovers other_builder", &[]).await;
        });
    }
}
