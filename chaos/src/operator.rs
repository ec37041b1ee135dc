//! The cluster's administrator: promotes, demotes, labels and removes nodes until the store matches
//! the plan.

use crate::damage;
use crate::network::{SimulatedLink, addr};
use crate::world::{CANDIDATES, NODES, World};
use shoal_model::control::request::{RemoveNode, UpdateNode};
use shoal_model::control::{ControlRequest, ControlResponse};
use shoal_model::rpc::Method;
use shoal_model::{NodeRole, NodeSpec};
use shoal_transport::{Expect, call};
use std::time::Duration;

/// Time between two requests.
const PERIOD: Duration = Duration::from_millis(300);

/// Longest wait for an answer.
const DEADLINE: Duration = Duration::from_secs(2);

pub(crate) async fn run(world: World) {
    let link = SimulatedLink(world.clone());
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some((leader, request)) = world.leader().zip(next_request(&world)) else {
            continue;
        };
        let answer: Result<ControlResponse, _> =
            call(&link, addr(leader), Expect::AnyManager, Method::Control, &request, DEADLINE)
                .await;
        world.trace().note(format_args!("{request:?} is acknowledged: {}", answer.is_ok()));
    }
}

fn next_request(world: &World) -> Option<ControlRequest> {
    let state = world.newest()?;
    let change_to = |role| {
        let wanted = (1..=CANDIDATES).filter(|number| world.wanted_role(*number) == role);
        let mut nodes = wanted.filter_map(|number| state.node(world.node_id(number)?));
        let node = nodes.find(|node| node.spec.role != role)?;
        let spec = Box::new(NodeSpec { role, ..node.spec.clone() });
        Some(ControlRequest::from(UpdateNode { id: node.id, version: node.meta.version, spec }))
    };
    let label = |number| {
        let node = state.node(world.node_id(number)?)?;
        let spec = Box::new(NodeSpec { labels: world.wanted_labels(number), ..node.spec.clone() });
        let is_due = spec.labels != node.spec.labels;
        is_due.then(|| UpdateNode { id: node.id, version: node.meta.version, spec }.into())
    };
    let labelling = (1..=NODES).find_map(label);
    labelling
        .or_else(|| change_to(NodeRole::Manager))
        // Demote no manager while a log is damaged. The leader may still consider the damaged
        // manager reachable, and allow a demotion that loses the quorum.
        .or_else(|| change_to(NodeRole::Worker).filter(|_| !damage::is_unhealed(world, &state)))
        .or_else(|| {
            let mut leaving = world.with_plan(|plan| plan.leaving.clone()).into_iter();
            let id =
                leaving.find(|id| state.node(*id).is_some() && world.number_of(*id).is_none())?;
            Some(RemoveNode { id, force: false }.into())
        })
}
