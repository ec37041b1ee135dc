//! Finds out which managers answer while there is no leader.

use futures_util::future::join_all;
use shoal_model::NodeId;
use shoal_model::control::{WatchEvent, WatchRequest};
use shoal_model::rpc::{Method, RpcError};
use shoal_store::consensus::Member;
use shoal_transport::{Connector, Expect};
use std::time::Duration;

/// How long a manager has to answer a probe.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The voters among `members`, with [`Member::reachable`] as seen from the node `own` now. Raft
/// can't tell: without a leader, no member keeps track of the others.
pub(crate) async fn probe(
    connector: &dyn Connector,
    members: Vec<Member>,
    own: NodeId,
) -> Vec<Member> {
    let probes = members.into_iter().filter(|member| member.voter).map(|member| async move {
        // Probe with a watch request, because every running manager answers it immediately, with or
        // without a leader.
        let answer = async {
            let expect = Expect::Node(member.node_id, member.key);
            let mut stream =
                connector.open(member.addr, expect, Method::ControlWatch).await.ok()?;
            stream.send(&WatchRequest::default()).await.ok()?;
            stream.recv::<Result<WatchEvent, RpcError>>().await.ok()??.ok()
        };
        let reachable = member.node_id == own
            || matches!(tokio::time::timeout(PROBE_WAIT_MAX, answer).await, Ok(Some(_)));
        Member { reachable, ..member }
    });
    join_all(probes).await
}
