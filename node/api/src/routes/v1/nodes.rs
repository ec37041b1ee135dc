//! Node operations that Docker lacks: a drain and a removal that can be refused, and choosing
//! between clones of a node.

use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::control::request::{ChooseMachine, ListTasks, ReviewChange, UpdateNode};
use shoal_model::control::{PlannedChange, Review};
use shoal_model::{Availability, NodeId};
use shoal_wire::v1::review::{
    CHECK_REMOVAL, CHOOSE_MACHINE, DRAIN, DRAIN_PROGRESS, DrainProgress, MachineChoice,
    MachineRemoval, NodeDrain, Warnings,
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&DRAIN, Write.admin(), drain),
        v1(&DRAIN_PROGRESS, Read.admin(), drain_progress),
        v1(&CHECK_REMOVAL, Write.admin(), check_removal),
        v1(&CHOOSE_MACHINE, Write.admin(), choose),
    ]
}

async fn drain(api: Api, call: V1<(), NodeDrain>) -> ApiResult<Warnings> {
    let node = cluster::node(&api, &call.name).await?.node;
    if call.body.timeout_milliseconds != Some(0)
        && let Some(why) = review_drain(&api, node.id).await?.group_refusal
    {
        let name = node.display_name();
        return Err(ApiError::bad_request(format!("node `{name}` is not drained: {why}")));
    }
    let warnings = cluster::review(&api, PlannedChange::Drain(node.id), call.body.force).await?;
    let mut spec = Box::new(node.spec);
    spec.availability = Availability::Drain;
    spec.drain_timeout_ms = call.body.timeout_milliseconds;
    ask(&api, UpdateNode { id: node.id, version: node.meta.version, spec }).await?;
    Ok(Warnings { warnings })
}

async fn drain_progress(api: Api, call: V1) -> ApiResult<DrainProgress> {
    let node = cluster::node(&api, &call.name).await?.node;
    let list = |node_id| ListTasks { service_id: None, node_id, with_one_offs: node_id.is_some() };
    let own = ask(&api, list(Some(node.id))).await?;
    let mut progress = super::drain::of_node(&node, &own, crate::time::now());
    if progress.running.is_empty() || progress.is_node_down {
        super::drain::add_replacements(&mut progress, &node, &ask(&api, list(None)).await?);
    }
    if node.drain().is_some() && !progress.running.is_empty() {
        let waits = review_drain(&api, node.id).await?.group_waits;
        progress.waiting = waits.into_iter().map(|wait| (wait.task, wait.reason)).collect();
    }
    Ok(progress)
}

async fn review_drain(api: &Api, id: NodeId) -> ApiResult<Review> {
    ask(api, ReviewChange { change: PlannedChange::Drain(id), force: true }).await
}

async fn choose(api: Api, call: V1<(), MachineChoice>) -> ApiResult<()> {
    let node_id = cluster::node(&api, &call.name).await?.node.id;
    ask(&api, ChooseMachine { node_id, machine: call.body.machine }).await?;
    Ok(())
}

async fn check_removal(api: Api, call: V1<(), MachineRemoval>) -> ApiResult<()> {
    let id = cluster::node(&api, &call.name).await?.node.id;
    let removal = PlannedChange::RemoveMachine { id, purge: call.body.purge };
    cluster::review(&api, removal, false).await.map(drop)
}
