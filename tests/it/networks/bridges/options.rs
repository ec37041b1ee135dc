//! The options of networks and of endpoints.

use super::{on_host, play};
use crate::harness::{script, with_hosts};

#[test]
fn root_addresses_come_from_the_range_and_fixed_ones_are_kept() {
    play(script!("options.sh", "address_ranges"));
}

#[test]
fn root_gateway_modes_decide_who_enters_and_how_containers_leave() {
    play(script!("options.sh", "gateway_modes"));
}

#[test]
fn root_without_icc_only_links_connect_neighbours() {
    with_hosts(1, 0, &["--icc=false"], async |test| {
        on_host(test, script!("options.sh", "without_icc")).await;
    });
}

#[test]
fn root_only_network_administrators_use_other_addresses() {
    play(script!("options.sh", "other_addresses"));
}

#[test]
fn root_endpoints_have_priorities_names_and_sysctls() {
    play(script!("options.sh", "endpoint_options"));
}

#[test]
fn root_macvlan_puts_containers_on_the_wire() {
    play(script!("options.sh", "macvlan_on_the_wire"));
}
