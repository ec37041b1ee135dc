//! Everyday uses of networks.

use super::{on_host, play};
use crate::harness::{script, with_cluster, with_hosts};

#[test]
fn root_containers_meet_by_address_by_link_and_by_name() {
    play(script!("scenes.sh", "containers_meet"));
}

#[test]
fn root_names_aliases_ids_and_addresses_are_resolved() {
    play(script!("scenes.sh", "resolved_names"));
}

#[test]
fn root_inspected_networks_make_the_same_container() {
    play(script!("scenes.sh", "inspected_networks"));
}

#[test]
fn root_container_is_in_a_bridge_and_an_overlay_at_once() {
    with_cluster(1, 0, async |test| {
        on_host(test, script!("scenes.sh", "bridge_and_overlay")).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_redis_cluster_on_fixed_addresses_loses_no_key_with_a_master() {
        with_hosts(1, 0, &[], async |test| {
            std::fs::write(test.dir().join("redis.tar"), crate::networks::redis::image_root())
                .unwrap();
            on_host(test, script!("scenes.sh", "redis_cluster")).await;
        });
    }
}
