//! The entrance: which ingress nodes are in service, their public addresses, and their departures.

use super::handler::{Call, Handler};
use shoal_model::control::request::{ChangeEntrance, GetEntrance, LeaveEntrance, LeaveForShutdown};
use shoal_model::entrance::{
    EntranceChange, EntranceView, HOLD_DEFAULT, IngressNodeView, LeaveProgress, NodeStanding,
};
use shoal_model::{Availability, Node, Timestamp};
use shoal_rules::Failure;
use shoal_rules::entrance::{self, is_followed};
use shoal_store::State;

impl Handler for GetEntrance {
    async fn handle(self, call: Call<'_>) -> Result<EntranceView, Failure> {
        Ok(view(call.state, call.context.clock.now()))
    }
}

impl Handler for ChangeEntrance {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        if let EntranceChange::PutFloating { mover, .. } = &*self.0 {
            crate::entrance::floating::check_mover(call.state, mover)?;
        }
        if let EntranceChange::RemoveFloating(address) = &*self.0 {
            shoal_rules::records::check_unnamed(call.state, *address, call.context.clock.now())?;
        }
        let decide = |state: &State| {
            let mut changed = entrance::current(state);
            entrance::change(state, &mut changed, &self.0)?;
            Ok((Vec::from_iter(entrance::write(state, changed)), ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for LeaveEntrance {
    async fn handle(self, call: Call<'_>) -> Result<LeaveProgress, Failure> {
        let Self { node_id, hold } = self;
        let now = call.context.clock.now();
        let decide = |state: &State| {
            let mut changed = entrance::current(state);
            let progress = entrance::depart(state, &mut changed, node_id, hold, now)?;
            if progress.may_go() {
                changed.departures.entry(node_id).and_modify(|found| found.until = now.plus(hold));
            }
            Ok((Vec::from_iter(entrance::write(state, changed)), progress))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

/// However often a node repeats this, it makes the leader write only once in minutes.
impl Handler for LeaveForShutdown {
    async fn handle(self, call: Call<'_>) -> Result<LeaveProgress, Failure> {
        let now = call.context.clock.now();
        let decide = |state: &State| {
            if !is_followed(state) {
                return Ok((Vec::new(), LeaveProgress::Left));
            }
            let mut changed = entrance::current(state);
            let progress = entrance::depart(state, &mut changed, call.caller, HOLD_DEFAULT, now)?;
            Ok((Vec::from_iter(entrance::write(state, changed)), progress))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

fn view(state: &State, now: Timestamp) -> EntranceView {
    let mut shown = entrance::current(state);
    if shown.members.is_empty() {
        shown.members = entrance::assumed(state);
    }
    let in_service = shown.in_service();
    let is_listed = |node: &Node| {
        entrance::is_ingress_node(node)
            || shown.members.contains_key(&node.id)
            || shown.addresses.contains_key(&node.id)
    };
    let node_view = |node: &Node| {
        let member = shown.members.get(&node.id);
        let departure = shown.departures.get(&node.id).copied();
        let is_spared = departure.is_some()
            || node.spec.availability == Availability::Drain
            || member.is_some_and(|member| member.standing == NodeStanding::Leaving);
        IngressNodeView {
            id: node.id,
            name: node.display_name(),
            addresses: shown.addresses_of(node.id).collect(),
            member: member.cloned(),
            is_in_service: in_service.contains(&node.id),
            progress: is_spared.then(|| entrance::progress(state, &shown, node.id, now)),
            departure,
            is_settled: entrance::is_settled(&shown, node.id, now),
        }
    };
    let listed = state.nodes().filter(|node| is_listed(node));
    let mut nodes: Vec<_> = listed.map(|node| node_view(node)).collect();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let floating = entrance::floating_views(state, &shown);
    EntranceView { settings: shown.settings, nodes, floating }
}
