//! Tests of the certificate authority.

use super::check_token;
use crate::single_use;
use shoal_model::cluster::{JoinSecret, Redacted};
use shoal_model::rpc::ErrorCode;
use shoal_model::{Cluster, ClusterSpec, NodeRole, Timestamp, testing};

fn cluster(expires_at: Option<Timestamp>, uses_left: Option<u64>) -> Cluster {
    let secret =
        |text: &str| JoinSecret { secret: Redacted(text.to_owned()), expires_at, uses_left };
    Cluster {
        worker_secret: secret("w"),
        manager_secret: secret("m"),
        last_raft_id: 1,
        ..testing::cluster(ClusterSpec::default())
    }
}

fn check(cluster: &Cluster, secret: &str, expected: Result<NodeRole, &str>) {
    let found = check_token(cluster, &Redacted(secret.to_owned()), Timestamp(10))
        .and_then(|(role, usable)| usable.map(|()| role));
    match (found, expected) {
        (Ok(found), Ok(role)) => assert_eq!(found, role),
        (Err(failure), Err(text)) => {
            assert_eq!(failure.error.code, ErrorCode::PermissionDenied);
            assert!(failure.error.message.contains(text), "{}", failure.error);
        }
        (found, expected) => panic!("{found:?} instead of {expected:?}"),
    }
}

#[test]
fn a_token_gives_its_own_role_while_it_is_good() {
    check(&cluster(None, None), "w", Ok(NodeRole::Worker));
    check(&cluster(None, Some(1)), "m", Ok(NodeRole::Manager));
    check(&cluster(Some(Timestamp(10)), None), "w", Ok(NodeRole::Worker));
    check(&cluster(Some(Timestamp(9)), None), "w", Err("it has expired"));
    check(&cluster(None, Some(0)), "m", Err("it has already been used"));
    check(&cluster(None, None), "x", Err("not a token of this cluster"));
    check(&cluster(None, None), "", Err("not a token of this cluster"));
}

#[test]
fn a_single_use_token_ends_with_its_use_its_time_or_a_rotation() {
    let mut cluster = cluster(None, None);
    let secret = |text: &str| Redacted(text.to_owned());
    single_use::add(&mut cluster, NodeRole::Worker, &secret("old"), Timestamp(-600_000_000_000));
    single_use::add(&mut cluster, NodeRole::Manager, &secret("one"), Timestamp(0));
    single_use::add(&mut cluster, NodeRole::Worker, &secret("two"), Timestamp(0));
    check(&cluster, "old", Err("it has expired"));
    check(&cluster, "one", Ok(NodeRole::Manager));

    let used = single_use::find(&cluster, &secret("one")).unwrap();
    let mut cluster = single_use::after_use(&cluster, &used);
    check(&cluster, "one", Err("it has already been used"));
    check(&cluster, "two", Ok(NodeRole::Worker));
    check(&cluster, "m", Ok(NodeRole::Manager));

    cluster.worker_secret.secret = secret("rotated");
    check(&cluster, "two", Err("not a token of this cluster"));
}
