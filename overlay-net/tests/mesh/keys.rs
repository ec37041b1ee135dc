//! Tests of key rotation while packets flow.

use super::Test;
use super::flows::between_two;
use super::hosts::{Fixture, WAIT_MAX, eventually};
use shoal_model::Version;
use std::time::Duration;

pub(crate) const TESTS: &[Test] = &[("a_key_changes_without_losing_a_connection", rotation)];

/// Both nodes change their keys, one after the other and then at the same time. The test passes the
/// keys on as the managers would.
fn rotation() {
    let (mut fixture, flow) = between_two();
    for who in [&[0][..], &[1], &[0, 1]] {
        flow.forget_gaps();
        change_keys(&mut fixture, who);
        flow.advance(8 << 20);
        let gap = flow.longest_gap();
        assert!(
            gap < Duration::from_secs(2),
            "the flow paused for {gap:?} when {who:?} changed keys"
        );
    }
    flow.finish();
}

fn change_keys(fixture: &mut Fixture, who: &[usize]) {
    let old: Vec<[u8; 32]> = fixture.hosts.iter().map(key_in_use).collect();
    for host in who {
        let mesh = fixture.hosts[*host].mesh.clone();
        fixture.hosts[*host].run(async move { mesh.rotate().await }).unwrap();
        let next = fixture.hosts[*host].mesh.description().borrow().next_key;
        assert!(next.is_some(), "announced before it is used");
        assert_eq!(key_in_use(&fixture.hosts[*host]), old[*host]);
    }
    // Send the next keys to all nodes, and then confirm that all have received them.
    fixture.introduce();
    let version = Version(fixture.version);
    for host in &fixture.hosts {
        let mesh = host.mesh.clone();
        host.run(async move { mesh.confirmed(version).await });
    }
    for host in who {
        let host = &fixture.hosts[*host];
        eventually("the new key is used", WAIT_MAX, || {
            let description = host.mesh.description().borrow().clone();
            description.next_key.is_none()
                && description.public_key != old[usize::from(host.number) - 1]
        });
    }
    fixture.reach(0, 1);
    // Every host gets a plan without the old keys.
    fixture.introduce();
    fixture.reach(1, 0);
}

fn key_in_use(host: &super::hosts::Host) -> [u8; 32] {
    host.mesh.description().borrow().public_key
}
