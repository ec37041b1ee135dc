//! Ingress requests: which ingress nodes are in service, their public addresses, and taking them
//! out of service.

use super::handler::{Call, Handler};
use shoal_model::control::request::{ChangeEntrance, GetEntrance, LeaveEntrance, LeaveForShutdown};
use shoal_model::ingress::{
    HOLD_DEFAULT, IngressNodeState, IngressNodeView, IngressNodesChange, IngressNodesView,
    LeaveProgress,
};
use shoal_model::{Availability, Node, Timestamp};
use shoal_rules::Failure;
use shoal_rules::ingress::{self, is_followed};
use shoal_store::State;

impl Handler for GetEntrance {
    async fn handle(self, call: Call<'_>) -> Result<IngressNodesView, Failure> {
        Ok(view(call.state, call.context.clock.now()))
    }
}

impl Handler for ChangeEntrance {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        if let IngressNodesChange::PutFloating { mover, .. } = &*self.0 {
            crate::ingress::floating::check_mover(call.state, mover)?;
        }
        if let IngressNodesChange::RemoveFloating(address) = &*self.0 {
            shoal_rules::ingress::dns_records::check_unnamed(
                call.state,
                *address,
                call.context.clock.now(),
            )?;
        }
        let decide = |state: &State| {
            let mut changed = ingress::current(state);
            ingress::change(state, &mut changed, &self.0)?;
            Ok((Vec::from_iter(ingress::write(state, changed)), ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for LeaveEntrance {
    async fn handle(self, call: Call<'_>) -> Result<LeaveProgress, Failure> {
        let Self { node_id, hold } = self;
        let now = call.context.clock.now();
        let decide = |state: &State| {
            let mut changed = ingress::current(state);
            let progress = ingress::depart(state, &mut changed, node_id, hold, now)?;
            if progress.may_go() {
                changed.departures.entry(node_id).and_modify(|found| found.until = now.plus(hold));
            }
            Ok((Vec::from_iter(ingress::write(state, changed)), progress))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

/// However often a node repeats this request, it causes at most one write every few minutes.
impl Handler for LeaveForShutdown {
    async fn handle(self, call: Call<'_>) -> Result<LeaveProgress, Failure> {
        let now = call.context.clock.now();
        let decide = |state: &State| {
            if !is_followed(state) {
                return Ok((Vec::new(), LeaveProgress::Left));
            }
            let mut changed = ingress::current(state);
            let progress = ingress::depart(state, &mut changed, call.caller, HOLD_DEFAULT, now)?;
            Ok((Vec::from_iter(ingress::write(state, changed)), progress))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

fn view(state: &State, now: Timestamp) -> IngressNodesView {
    let mut shown = ingress::current(state);
    if shown.members.is_empty() {
        shown.members = ingress::assumed(state);
    }
    let in_service = shown.in_service();
    let is_listed = |node: &Node| {
        ingress::is_ingress_node(node)
            || shown.members.contains_key(&node.id)
            || shown.addresses.contains_key(&node.id)
    };
    let node_view = |node: &Node| {
        let member = shown.members.get(&node.id);
        let departure = shown.departures.get(&node.id).copied();
        let is_spared = departure.is_some()
            || node.spec.availability == Availability::Drain
            || member.is_some_and(|member| member.standing == IngressNodeState::Leaving);
        IngressNodeView {
            id: node.id,
            name: node.display_name(),
            addresses: shown.addresses_of(node.id).collect(),
            member: member.cloned(),
            is_in_service: in_service.contains(&node.id),
            progress: is_spared.then(|| ingress::progress(state, &shown, node.id, now)),
            departure,
            is_settled: ingress::is_settled(&shown, node.id, now),
        }
    };
    let listed = state.nodes().filter(|node| is_listed(node));
    let mut nodes: Vec<_> = listed.map(|node| node_view(node)).collect();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let floating = ingress::floating_views(state, &shown);
    IngressNodesView { settings: shown.settings, nodes, floating }
}
