//! Rebalancing of services, and plans for a node's drain, failure or replacement.

use super::rollouts::write_plan;
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use crate::time::rfc3339;
use shoal_model::ServiceId;
use shoal_model::control::request::{
    AssignPath, PlanDrain, PlanNodeLoss, PlanRebalance, PlanReplacement, RebalanceServices,
};
use shoal_model::control::{
    GroupLoss, HeldVolume, LostVolume, MemberLoss, Pin, Rescue, ServicePlan,
};
use shoal_wire::v1::placement::{self as wire, DrainRequest, RebalanceRequest};
use shoal_wire::v1::plan::{self, Plan};
use shoal_wire::v1::replacement;

/// Maximum number of names in a request. Each costs a call to the leader.
const NAMES_MAX: usize = 1_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::REBALANCE, Write.deployer(), rebalance),
        v1(&wire::PLAN_REBALANCE, ReadSensitive.deployer(), plan_rebalance),
        v1(&wire::PLAN_DRAIN, ReadSensitive.admin(), plan_drain),
        v1(&wire::WHAT_IF, ReadSensitive.admin(), what_if),
        v1(&wire::ASSIGN_PATH, Write.admin(), assign_path),
        v1(&replacement::REPLACEMENT, ReadSensitive.admin(), plan_replacement),
    ]
}

async fn rebalance(api: Api, call: V1<(), RebalanceRequest>) -> ApiResult<()> {
    let services = service_ids(&api, &call.body).await?;
    ask(&api, RebalanceServices(services)).await
}

async fn plan_rebalance(api: Api, call: V1<(), RebalanceRequest>) -> ApiResult<Plan> {
    let services = service_ids(&api, &call.body).await?;
    let plans = ask(&api, PlanRebalance(services)).await?;
    Ok(Plan { services: write_plans(plans), warnings: Vec::new() })
}

async fn plan_drain(api: Api, call: V1<(), DrainRequest>) -> ApiResult<Plan> {
    let mut nodes = Vec::new();
    for name in bounded("Nodes", &call.body.nodes)? {
        nodes.push(cluster::node(&api, name).await?.node.id);
    }
    if nodes.is_empty() {
        return Err(ApiError::field("Nodes", "name at least one node"));
    }
    let plans = ask(&api, PlanDrain { nodes, move_volumes: call.body.move_volumes }).await?;
    Ok(Plan { services: write_plans(plans), warnings: Vec::new() })
}

async fn assign_path(api: Api, call: V1<(), wire::PathAssignment>) -> ApiResult<()> {
    let node_id = cluster::node(&api, &call.name).await?.node.id;
    let from = match &call.body.from {
        Some(name) => Some(cluster::node(&api, name).await?.node.id),
        None => None,
    };
    ask(&api, AssignPath { path: call.body.path, node_id, from }).await
}

async fn what_if(api: Api, call: V1) -> ApiResult<wire::NodeLoss> {
    let node = cluster::node(&api, &call.name).await?.node;
    let loss = ask(&api, PlanNodeLoss(node.id)).await?;
    let volume = |volume: LostVolume| {
        let (copy_node, as_of) = volume.copy.unzip();
        wire::LostVolume {
            name: volume.name,
            copy_node,
            copy_as_of: as_of.map(rfc3339),
            failover_node: volume.failover_to,
            backup_at: volume.backup_at.map(rfc3339),
            member: volume.member.map(write_member),
        }
    };
    Ok(wire::NodeLoss {
        node: node.display_name(),
        managers: loss.voters,
        managers_left: loss.voters_left,
        keeps_quorum: loss.keeps_quorum(),
        services: write_plans(loss.services),
        volumes: loss.volumes.into_iter().map(volume).collect(),
        only_node: loss.is_only_node,
        sites: loss.sites,
        records: loss.records,
        replica_groups: loss.replica_groups.into_iter().map(write_group).collect(),
        other_data: loss.other_data,
        only_manager: loss.is_only_manager,
        state_backup_at: loss.state_backup_at.map(rfc3339),
    })
}

async fn plan_replacement(api: Api, call: V1) -> ApiResult<replacement::Replacement> {
    let node = cluster::node(&api, &call.name).await?.node;
    let plan = ask(&api, PlanReplacement(node.id)).await?;
    let write_pin =
        |pin: Pin| replacement::Pin { service: pin.service, constraint: pin.constraint };
    Ok(replacement::Replacement {
        node: node.display_name(),
        lost: plan.is_lost,
        volumes: plan.volumes.into_iter().map(write_held).collect(),
        pins: plan.pins.into_iter().map(write_pin).collect(),
        notes: plan.notes,
        refusal: plan.refusal,
    })
}

fn write_group(GroupLoss { text, obstacle, is_lasting }: GroupLoss) -> wire::GroupLoss {
    wire::GroupLoss { text, obstacle, lasting: is_lasting }
}

fn write_member(MemberLoss { text, is_declared }: MemberLoss) -> wire::MemberLoss {
    wire::MemberLoss { text, declared: is_declared }
}

fn write_held(volume: HeldVolume) -> replacement::HeldVolume {
    let mut written = replacement::HeldVolume {
        id: volume.id.to_string(),
        name: volume.name,
        used_by: volume.used_by,
        size_bytes: volume.size_bytes,
        member: volume.member.map(write_member),
        ..replacement::HeldVolume::default()
    };
    written.rescue = match volume.rescue {
        Rescue::Move => replacement::Rescue::Move,
        Rescue::Failover { node_id, node, as_of } => {
            written.copy_node_id = Some(node_id.to_string());
            written.copy_node = Some(node);
            written.as_of = Some(rfc3339(as_of));
            replacement::Rescue::Failover
        }
        Rescue::Restore { at } => {
            written.as_of = Some(rfc3339(at));
            replacement::Rescue::Restore
        }
        Rescue::Emptied => replacement::Rescue::Emptied,
        Rescue::PerNode => replacement::Rescue::PerNode,
        Rescue::Stranded => replacement::Rescue::Stranded,
    };
    written
}

async fn service_ids(api: &Api, request: &RebalanceRequest) -> ApiResult<Vec<ServiceId>> {
    let mut ids = Vec::new();
    for name in bounded("Services", &request.services)? {
        ids.push(cluster::service(api, name).await?.service.id);
    }
    Ok(ids)
}

fn bounded<'a>(field: &str, names: &'a [String]) -> ApiResult<&'a [String]> {
    let refusal = || ApiError::field(field, format!("name at most {NAMES_MAX}"));
    (names.len() <= NAMES_MAX).then_some(names).ok_or_else(refusal)
}

/// Converts plans to their API form, sorted by name. These plans change no spec, so network names
/// are not needed.
fn write_plans(plans: Vec<ServicePlan>) -> Vec<plan::ServicePlan> {
    let mut all: Vec<_> = plans.into_iter().map(|plan| write_plan(plan, &[])).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}
