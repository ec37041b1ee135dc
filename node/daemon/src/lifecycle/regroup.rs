//! Reconnects a cluster whose node addresses have changed, using the new addresses that the
//! operator passes to one of its managers.
//!
//! No Raft member or log entry is dropped, so a majority of the managers must take part. This is
//! not a lifecycle transition, and keeps no handle to the local manager, which may restart
//! meanwhile.

use super::address::{self, CONTROL_PORT};
use super::clones;
use super::context::Context;
use super::error::LifecycleError;
use super::record::NodeRecord;
use super::relocation::{Sightings, send, tell};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use shoal_model::NodeId;
use shoal_model::messages::relocation::Relocation;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::Expect;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node that has just booted may take to answer, or to find the leader.
const NODE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the managers may take to elect a leader and to store their addresses.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(30);
const ROUND_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn run(node: &Context, remotes: &[String]) -> Result<(), RpcError> {
    let mut searches = Vec::new();
    for remote in remotes {
        let addrs = address::look_up(remote, CONTROL_PORT).await.map_err(LifecycleError::from)?;
        searches.push(find(node, addrs).boxed());
    }
    let found = join_all(searches).await;
    let mut sightings: Sightings = found.iter().flatten().copied().collect();
    if !sightings.is_empty() {
        add_own(node, &mut sightings).await?;
        let managers = gather_managers(node, &sightings).await?;
        gather_nodes(node, &sightings, &Relocation::Follow(managers)).await;
    }
    let silent = remotes.iter().zip(&found).filter(|(_, found)| found.is_none());
    let silent: Vec<_> = silent.map(|(remote, _)| remote.as_str()).collect();
    if silent.is_empty() {
        return Ok(());
    }
    Err(unavailable(format!(
        "no node of this cluster responds at {}: check that the node is running, is unlocked and \
         has its control port open for UDP, then repeat the command",
        silent.join(", ")
    )))
}

/// Finds the node that responds at one of `addrs`, which are the resolved addresses of one host
/// name.
async fn find(node: &Context, addrs: Vec<SocketAddr>) -> Option<(NodeId, SocketAddr)> {
    let began = Instant::now();
    while began.elapsed() < NODE_WAIT_MAX {
        for &addr in &addrs {
            if let Some(node_id) = identify(node, addr).await {
                return Some((node_id, addr));
            }
        }
        sleep(ROUND_PAUSE).await;
    }
    None
}

/// Returns the id of the node at `addr`. The first response is unauthenticated, so a second call
/// verifies the id against that node's key in the store.
async fn identify(node: &Context, addr: SocketAddr) -> Option<NodeId> {
    let node_id = send(node, addr, Expect::AnyNode, &Relocation::Ask).await?.node_id;
    let key = node.state.manager()?.store().view().node(node_id)?.public_key_digest;
    send(node, addr, Expect::Node(node_id, Some(key)), &Relocation::Ask).await?;
    Some(node_id)
}

/// Adds this machine's own address to `sightings`, so that the operator need not name it.
async fn add_own(node: &Context, sightings: &mut Sightings) -> Result<(), RpcError> {
    let member = node.state.get().require_member()?;
    let record = NodeRecord::load(&node.options.data_root).map_err(LifecycleError::from)?;
    let mut own = member.advertise;
    if let Some(record) = record.filter(|record| node.has_moved(record)) {
        if clones::ask_original(node, &*member.ports, own).await.is_some() {
            let text = format!(
                "this machine is a clone, and the original machine still responds at {own}"
            );
            return Err(unavailable(text));
        }
        let peer = sightings.values().next().filter(|_| record.advertises_own_address());
        own.set_ip(peer.and_then(|peer| node.address_for(peer.ip())).unwrap_or(own.ip()));
    }
    sightings.entry(member.node_id).or_insert(own);
    Ok(())
}

/// Returns the managers once they have elected a leader and Raft has stored their addresses.
async fn gather_managers(
    node: &Context,
    sightings: &Sightings,
) -> Result<Vec<ManagerPeer>, RpcError> {
    let named = sightings.iter().map(|(&node_id, &addr)| ManagerPeer { node_id, addr, key: None });
    let request = Relocation::Regroup(named.collect());
    let began = Instant::now();
    while began.elapsed() < QUORUM_WAIT_MAX {
        tell(node, sightings, &request, |it| it.manager.is_some()).await;
        node.directions.follow(&node.state.get(), &request);
        sleep(ROUND_PAUSE).await;
        let Some(manager) = node.state.manager() else { continue };
        let is_in_place = |node_id: NodeId, addr: SocketAddr| {
            sightings.get(&node_id).is_none_or(|seen| seen.ip() == addr.ip())
        };
        let members = manager.consensus().members();
        if manager.leader().is_some() && members.iter().all(|it| is_in_place(it.node_id, it.addr)) {
            return Ok(manager.managers());
        }
    }
    Err(unavailable(
        "the managers did not reconnect at these addresses: specify the current address of each \
         manager. If most of them are permanently lost, run `shoal init --force-new-cluster`",
    ))
}

/// Sends the managers' addresses to the nodes, until every responding node has found a leader. A
/// timeout is not a failure, because a node may still have to wait until its old address is
/// considered dead.
async fn gather_nodes(node: &Context, sightings: &Sightings, request: &Relocation) {
    let began = Instant::now();
    while began.elapsed() < NODE_WAIT_MAX {
        node.directions.follow(&node.state.get(), request);
        let answers = tell(node, sightings, request, |_| true).await;
        let is_led = node.state.get().member().is_some_and(|it| it.leader_addr().is_some());
        if is_led && answers.iter().all(|answer| answer.has_leader) {
            return;
        }
        sleep(ROUND_PAUSE).await;
    }
}

fn unavailable(text: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, text)
}
