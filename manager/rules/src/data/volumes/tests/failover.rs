//! Tests which copy a failover uses, and when the leader may start a failover automatically.

use super::fixture::{NOW, armed, bound, in_use, node, state_with, user, volume, with, with_btrfs};
use crate::data::volumes::changes::operation;
use crate::data::volumes::failover::{NoFailover, automatic, plan};
use crate::data::volumes::revert::passed_over;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::volume::DataSource;
use shoal_model::volume::found::Doubt;
use shoal_model::{Cluster, ClusterSpec, NodeState, OperationId, RaftNodeId, testing};
use shoal_store::Entity;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_failover_takes_the_newest_copy() {
    for (copies, newest) in [([(2, 1), (3, 9)], 2), ([(2, 9), (3, 1)], 3)] {
        let data = armed(60, &copies);
        assert_eq!(automatic(&in_use(&data), &data, NOW).unwrap().target, node(newest));
    }
}

#[test]
fn an_automatic_failover_takes_no_damaged_copy() {
    let mut data = armed(60, &[(2, 1), (3, 9)]);
    data.status.damaged_copies.push(node(2));
    assert!(data.copy_rank(node(3)) > data.copy_rank(node(2)));
    assert_eq!(automatic(&in_use(&data), &data, NOW).unwrap().target, node(3));
    data.status.damaged_copies.push(node(3));
    let refusal = automatic(&in_use(&data), &data, NOW).map(drop).unwrap_err().to_string();
    assert!(refusal.contains("is damaged"), "{refusal}");
}

#[test]
fn a_copy_may_be_as_old_as_its_limit_when_the_fence_ends() {
    let outcome = |age_s| {
        let data = armed(60, &[(2, age_s), (3, age_s)]);
        automatic(&in_use(&data), &data, NOW).map(drop)
    };
    // Fencing takes 16 s, so with a limit of 60 s a copy may be at most 44 s old. Two copies with
    // the same problem produce a single reason.
    let reasons = vec![NoFailover::CopyTooOld { name: "data".to_owned() }];
    assert_eq!([44, 45].map(outcome), [Ok(()), Err(NoFailover::NoUsableCopy { reasons })]);
}

#[test]
fn the_wait_for_the_fence_grows_when_heartbeats_slow_down() {
    let data = armed(10, &[(2, 1)]);
    // With a slowdown of two, the wait is 30 s of fencing timeout, 1 s of margin, and 3 s of extra
    // node timeout.
    for (slowdown, wait_s) in [(1, 16), (2, 34)] {
        let cluster = Cluster { slowdown, ..testing::cluster(ClusterSpec::default()) };
        let state = with(&in_use(&data), Entity::Cluster(Arc::new(cluster)));
        let wait = Duration::from_secs(wait_s);
        assert_eq!(automatic(&state, &data, NOW).unwrap_err(), NoFailover::FenceTooSlow { wait });
    }
}

#[test]
fn a_failover_is_promised_only_if_the_managers_have_a_quorum_without_the_holder() {
    let data = armed(60, &[(2, 1)]);
    let is_promised = |up: u64, down: u64| {
        let mut state = in_use(&data);
        for number in 1..=up + down {
            let mut manager = with_btrfs(number.into());
            let addr = ([10, 0, 0, 1], 2377).into();
            manager.manager = Some(ManagerStatus { raft_id: RaftNodeId(number), addr });
            manager.status.state = if number > up { NodeState::Down } else { NodeState::Ready };
            state = with(&state, Entity::Node(Arc::new(manager)));
        }
        automatic(&state, &data, NOW).is_ok()
    };
    assert!(is_promised(3, 0) && is_promised(4, 1));
    assert!(!is_promised(1, 0) && !is_promised(2, 0) && !is_promised(2, 1) && !is_promised(3, 2));
}

#[test]
fn a_volume_apart_follows_a_failover_with_its_data_while_the_holder_lives() {
    let (data, mut cache) = (armed(60, &[(2, 1)]), bound(volume(2, "cache", 1)));
    cache.policy.apart = true;
    let state = state_with(&[&data, &cache], &[&user(&[&data, &cache])]);
    let sources = |is_holder_lost| {
        let failover = plan(&state, &data, &with_btrfs(2), is_holder_lost);
        let source = |part| failover.operation(part, OperationId::from_bits(1), NOW).source;
        failover.parts.iter().map(source).collect::<Vec<_>>()
    };
    assert_eq!(sources(false), [DataSource::Copy, DataSource::Holder]);
    assert_eq!(sources(true), [DataSource::Copy, DataSource::Empty]);
}

#[test]
fn a_volume_with_copies_never_starts_empty_on_a_node_that_has_none() {
    let mut data = armed(60, &[(2, 1)]);
    data.policy.apart = true;
    let flaws = plan(&in_use(&data), &data, &with_btrfs(3), true).flaws;
    assert!(matches!(flaws[..], [NoFailover::NoCopyOnNode { .. }]), "{flaws:?}");
}

#[test]
fn an_automatic_failover_needs_a_standby_with_every_image() {
    let mut data = armed(60, &[(2, 1), (3, 9)]);
    data.status.images = vec!["db".to_owned(), "files".to_owned()];
    data.status.copies[0].images = vec!["db".to_owned()];
    assert!(automatic(&in_use(&data), &data, NOW).unwrap_err().awaits_images());
    data.status.copies[1].images = data.status.images.clone();
    assert_eq!(automatic(&in_use(&data), &data, NOW).unwrap().target, node(3));
}

#[test]
fn a_newer_copy_waits_for_the_operator_and_is_kept_unless_it_is_chosen() {
    let mut data = armed(60, &[(2, 1), (3, 9)]);
    data.status.doubt = Some(Doubt::Reverted(node(2)));
    assert!(automatic(&in_use(&data), &data, NOW).is_err());
    // The newer copy is kept even if the record no longer counts it.
    data.status.copies[0].as_of = None;
    let kept = |source, target| {
        let begun = operation(OperationId::from_bits(1), source, node(target), NOW);
        passed_over(&in_use(&data), &data, &begun).map(|former| former.node_id)
    };
    assert_eq!(kept(DataSource::Copy, 2), None);
    assert_eq!([kept(DataSource::Copy, 3), kept(DataSource::Empty, 1)], [Some(node(2)); 2]);
}

#[test]
fn a_newer_copy_is_kept_at_its_newest_snapshot_unless_it_is_ahead_of_its_group() {
    let kept = |of_wal: [u128; 2]| {
        let (mut data, mut wal) = (armed(60, &[(2, 1)]), bound(volume(2, "wal", 1)));
        wal.status.copies.clone_from(&data.status.copies);
        wal.status.copies[0].snapshots = of_wal.into();
        data.status.copies[0].snapshots = vec![7, 6];
        data.status.doubt = Some(Doubt::Reverted(node(2)));
        let state = state_with(&[&data, &wal], &[&user(&[&data, &wal])]);
        let begun = operation(OperationId::from_bits(1), DataSource::Empty, node(1), NOW);
        passed_over(&state, &data, &begun).unwrap().copy_snapshot
    };
    // No snapshot has the id 0, so the node keeps its newest, even if that is later than 7.
    assert_eq!([[7, 6], [6, 5]].map(kept), [Some(0), Some(6)]);
}
