//! Tests of the build cache, on one machine and across several.

use super::{PRELUDE, scene};
use crate::harness::on_host::on_host;
use crate::harness::registry::{REGISTRY, Registry, Users};
use crate::harness::{script, with_hosts};

#[test]
fn root_a_copy_stays_cached_while_what_it_meets_is_the_same() {
    scene(script!("cache.sh", "cached_copy"));
}

/// The second machine has different file times in its build context, and a different umask.
#[test]
fn root_two_machines_build_the_same_bytes() {
    crate::harness::host_script::play(script!("cache_own_daemon.sh", "same_bytes"));
}

#[test]
fn root_the_same_copy_on_other_ground_is_carried_out_again() {
    scene(script!("cache.sh", "copy_on_other_ground"));
}

#[test]
fn root_a_cache_in_a_registry_serves_a_machine_without_one() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        let script = script!("cache.sh", "cache_in_a_registry");
        on_host(test, &format!("{PRELUDE}hub={REGISTRY}{script}")).await;
        registry.stop(test).await;
    });
}

#[test]
fn root_a_cache_in_a_directory_of_the_client_serves_a_machine_without_one() {
    scene(script!("cache.sh", "cache_in_a_directory"));
}
