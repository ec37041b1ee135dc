//! A simulated user who takes the ingress nodes out of service one at a time, and checks of the
//! status that those nodes report to load balancers.

use crate::api::Api;
use crate::milestone::Milestone;
use crate::world::World;
use rand::RngExt as _;
use shoal_model::NodeId;
use shoal_model::control::request::{ChangeEntrance, LeaveEntrance};
use shoal_model::ingress::{IngressNodeState, IngressNodesChange};
use shoal_model::messages::netstate::NetState;
use shoal_store::State;
use std::time::Duration;

/// How long a node stays out of service, and how long the user then waits.
const HOLD: Duration = Duration::from_secs(3);

/// Runs the user until the faults have ended and an ingress node has gone out of service.
pub(crate) async fn run_user(world: World) {
    let mut api = Api::new(world.clone());
    while !(world.have_faults_ended() && world.has_reached(Milestone::IngressNodeLeft)) {
        let managers = world.wanted_managers();
        let number = managers[api.random.random_range(0..managers.len())];
        if let Some(node_id) = world.node_id(number) {
            leave_and_return(&mut api, node_id, number).await;
        }
        tokio::time::sleep(HOLD).await;
    }
}

async fn leave_and_return(api: &mut Api, node_id: NodeId, number: u64) {
    let address = [192, 0, 2, u8::try_from(number).unwrap_or(u8::MAX)].into();
    let confirm = IngressNodesChange::Addresses { node_id, addresses: [address].into() };
    api.insist(ChangeEntrance(Box::new(confirm))).await;
    let leave = LeaveEntrance { node_id, hold: HOLD };
    while api.insist(leave.clone()).await.is_some_and(|progress| !progress.may_go()) {
        api.pause().await;
    }
    tokio::time::sleep(HOLD).await;
    api.insist(ChangeEntrance(Box::new(IngressNodesChange::Return(node_id)))).await;
}

/// Checks the status that an ingress node reports to load balancers. A node that is going out of
/// service must turn them away if another node is serving. A serving node must not, unless it is
/// shutting down.
pub(crate) fn check_applied(world: &World, number: u64, applied: &NetState, state: &State) {
    let (Some(own), Some(ingress_nodes)) = (&applied.proxy.own, state.ingress_nodes()) else {
        return;
    };
    let Some(member) = ingress_nodes.members.get(&own.id) else { return };
    let has_successor =
        ingress_nodes.members.values().any(|other| other.standing == IngressNodeState::Serving);
    let expected = match member.standing {
        IngressNodeState::Serving => state.node(own.id).is_some_and(|node| node.is_shutting_down()),
        _ if has_successor => true,
        _ => return,
    };
    if own.is_out_of_service != expected {
        let standing = member.standing;
        let version = applied.version;
        let rule = format!("at version {version} node{number} is {standing:?}, and has {own:?}");
        world.trace().violation(rule);
    }
    if own.is_out_of_service && ingress_nodes.departures.contains_key(&own.id) {
        world.reach(Milestone::IngressNodeLeft);
    }
}

/// The nodes that are still held out of service. One that has flapped may still be recovering.
pub(crate) fn unwell(state: &State) -> Vec<String> {
    let members =
        state.ingress_nodes().into_iter().flat_map(|ingress_nodes| &ingress_nodes.members);
    members
        .filter(|(_, member)| member.standing > IngressNodeState::Recovering)
        .map(|(node_id, member)| format!("ingress node {node_id} is not back: {member:?}"))
        .collect()
}
