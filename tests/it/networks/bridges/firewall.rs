//! Published ports and containers' traffic behind rules of `nft` and `iptables`. `systemd/` has ufw
//! and firewalld.

use super::{crash, on_host, play};
use crate::harness::{script, with_hosts};

/// The kernel's own behaviour is the reference: the same port numbers are published at one address,
/// and served by the host at another.
#[test]
fn root_a_published_port_is_open_to_the_clients_that_reach_a_program_of_the_host() {
    play(script!("firewall.sh", "open_like_the_host"));
}

#[test]
fn root_closed_ports_are_named_with_their_command_and_one_setting_opens_them() {
    with_hosts(1, 0, &[], async |test| {
        on_host(test, script!("firewall.sh", "closed_ports")).await;
        let without_daemon =
            "space() { cat outside; }; is web get wan 192.0.2.1:8000; silent wan 192.0.2.1:8003";
        crash(test, without_daemon, "--open-published-ports").await;
        let script = "is web get wan 192.0.2.1:8003; silent wan $(end web net)
            is '' docker run --rm -p 80 busybox true";
        on_host(test, script).await;
        crash(test, "", "--manage-firewall=false").await;
        let script = "nft list table inet wall >after; no_match shoal after; silent web 192.0.2.2
            has 'inet wall through' docker info";
        on_host(test, script).await;
    });
}

#[test]
fn root_legacy_policies_are_named() {
    play(script!("firewall.sh", "legacy_policies"));
}

#[test]
fn root_a_drop_rule_that_can_not_be_read_is_named_while_it_concerns_a_published_port() {
    play(script!("firewall.sh", "unreadable_rule"));
}
