//! Tests of the fence timeout that a leader must wait for when the cluster's settings change.

use super::{ClusterSpec, SLOWDOWN_MAX};
use crate::{Cluster, Timestamp, testing};
use std::time::Duration;

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_unix(Duration::from_secs(seconds))
}

fn with_fence(seconds: u64) -> ClusterSpec {
    ClusterSpec { fence_timeout_ms: Some(seconds * 1_000), ..ClusterSpec::default() }
}

fn longest(cluster: &Cluster, seconds: u64) -> u64 {
    cluster.longest_fence_timeout(at(seconds)).as_secs()
}

#[test]
fn the_default_fence_is_at_least_twice_the_lease() {
    let fence = |lease_ms| ClusterSpec { lease_ms, ..ClusterSpec::default() }.fence_timeout();
    assert_eq!([2_000, 10_000].map(|lease_ms| fence(lease_ms).as_secs()), [15, 20]);
}

#[test]
fn a_slowdown_stretches_the_fence_up_to_its_bound() {
    let fence = |slowdown| with_fence(10).heartbeats(slowdown).fence_timeout.as_secs();
    assert_eq!([0, 1, 3, u32::MAX].map(fence), [10, 10, 30, 10 * u64::from(SLOWDOWN_MAX)]);
}

#[test]
fn a_shorter_fence_counts_only_once_the_longer_leases_have_run_out() {
    let mut cluster = testing::cluster(with_fence(60));
    cluster.set_spec(with_fence(10), at(100));
    assert_eq!([100, 160, 161].map(|now| longest(&cluster, now)), [60, 60, 10]);
}

#[test]
fn a_fence_that_stays_or_grows_does_not_prolong_the_wait_for_an_earlier_one() {
    for next in [10, 20] {
        let mut cluster = testing::cluster(with_fence(60));
        cluster.set_spec(with_fence(10), at(100));
        cluster.set_spec(with_fence(next), at(150));
        assert_eq!([160, 161].map(|now| longest(&cluster, now)), [60, next]);
    }
}

#[test]
fn the_end_of_a_slowdown_allows_for_the_leases_that_are_granted_until_it_is_applied() {
    let mut cluster = testing::cluster(with_fence(10));
    cluster.set_slowdown(4, at(0));
    cluster.set_slowdown(1, at(100));
    assert_eq!([180, 181].map(|now| longest(&cluster, now)), [40, 10]);
}
