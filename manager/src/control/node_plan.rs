//! `node drain --plan` and `node what-if`: simulates a node's drain or failure on a copy of the
//! store.

use super::handler::{Call, Handler};
use super::plan::{moves_only, outcome, refusal, with_forecast};
use crate::ingress::lookups;
use crate::loops::forecast::Forecast;
use shoal_model::control::request::{PlanDrain, PlanNodeLoss, ReplaceVolumeData};
use shoal_model::control::{LostVolume, NodeLoss, ServicePlan};
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::DataSource;
use shoal_model::{
    Availability, Node, NodeId, NodeState, NodeStatus, OperationId, Task, TaskState, Timestamp,
    Volume,
};
use shoal_rules::Failure;
use shoal_rules::data::replica_group;
use shoal_rules::data::volumes::changes::backup_as_of;
use shoal_rules::data::volumes::failover;
use shoal_rules::guards::node_loss;
use shoal_rules::guards::nodes::{check_drain_keeps_databases, held_volumes};
use shoal_rules::ingress::dns_lookups::{Advice, advise_without};
use shoal_rules::orchestrator::group_waits;
use shoal_rules::requests::node::node_to_lose;
use shoal_rules::requests::volume_data::replacement;
use shoal_store::{State, holds_node};
use std::sync::Arc;

impl Handler for PlanDrain {
    async fn handle(self, call: Call<'_>) -> Result<Vec<ServicePlan>, Failure> {
        with_forecast(call, move |call, mut copy, goes_on| {
            for &id in &self.nodes {
                for task in running(call.state.tasks_by_node(id)) {
                    if task.of_job {
                        copy.assume_completion(task.id);
                    } else {
                        copy.watch(task.service_id);
                    }
                }
            }
            // The command drains the nodes one by one, so a node's volumes may move to a node that
            // is drained later.
            for &id in &self.nodes {
                if self.move_volumes {
                    move_volumes(call, &mut copy, id, goes_on)?;
                }
                let stored = copy.state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
                let mut node = Node::clone(stored);
                node.spec.availability = Availability::Drain;
                check_drain_keeps_databases(call.state, id)?;
                group_waits::check_drain(&copy.state, id, call.context.clock.now().into())?;
                copy.apply(vec![StoreAction::Update(Object::Node(Box::new(node)))])
                    .map_err(refusal)?;
            }
            outcome(call.state, &mut copy, goes_on).map(moves_only)
        })
        .await
    }
}

impl Handler for PlanNodeLoss {
    async fn handle(self, call: Call<'_>) -> Result<NodeLoss, Failure> {
        let Self(id) = self;
        let node = node_to_lose(call.state, id)?;
        let found = lookups::fresh(call.context).await;
        let advice = advise_without(call.state, &found, id);
        let status = NodeStatus { state: NodeState::Down, ..node.status.clone() };
        let members = call.context.consensus.members();
        let voters = || members.iter().filter(|member| member.voter);
        let backup = call.state.cluster().and_then(|it| it.backups.last_success.as_ref());
        let mut loss = NodeLoss {
            voters: voters().count() as u64,
            voters_left: voters()
                .filter(|node_id| node_id.reachable && node_id.node_id != id)
                .count() as u64,
            is_only_node: call.state.nodes_len() == 1,
            is_only_manager: members.iter().all(|member| member.node_id == id),
            other_data: node_loss::other_data(call.state, id),
            state_backup_at: backup.map(|backup| backup.at),
            records: advice.iter().map(Advice::text).collect(),
            replica_groups: replica_group::losses(call.state, id, call.context.clock.now().into()),
            ..NodeLoss::default()
        };
        with_forecast(call, move |call, mut copy, goes_on| {
            let state = call.state;
            let now = call.context.clock.now();
            running(state.tasks_by_node(id)).for_each(|task| copy.watch(task.service_id));
            let death = StoreAction::SetNodeStatus { node_id: id, status, description: None };
            copy.apply(vec![death]).map_err(refusal)?;
            copy.has_leader = loss.keeps_quorum();
            if !copy.has_leader {
                // Without a leader no lease is renewed, so the fenced tasks on all nodes stop.
                let fenced =
                    running(state.tasks()).filter(|it| it.on_partition == OnPartition::Stop);
                stop(&mut copy, fenced)?;
            }
            let local = || state.volumes_by_node(id).filter(|volume| volume.has_local_data());
            let mut targets = std::collections::BTreeMap::new();
            for failover in
                local().filter_map(|volume| failover::automatic(state, volume, now).ok())
            {
                targets.extend(failover.parts.iter().map(|part| (part.volume.id, failover.target)));
            }
            for volume in local() {
                let target = targets.get(&volume.id).copied().filter(|_| copy.has_leader);
                target.into_iter().for_each(|node_id| copy.assume_holder(volume, node_id));
                loss.volumes.push(what_is_left(state, volume, target, now));
            }
            loss.services = moves_only(outcome(state, &mut copy, goes_on)?);
            loss.sites = node_loss::sites(state, &loss.services, &advice);
            Ok(loss)
        })
        .await
    }
}

fn running<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> impl Iterator<Item = &'a Arc<Task>> {
    tasks.filter(|task| holds_node(task) && task.desired <= TaskState::Running)
}

fn stop<'a>(
    copy: &mut Forecast,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> Result<(), Failure> {
    for task in tasks {
        copy.watch(task.service_id);
        let end = StoreAction::SetDesired { task_id: task.id, desired: TaskState::Shutdown };
        copy.apply(vec![end]).map_err(refusal)?;
    }
    Ok(())
}

/// Moves the volumes of the node's replicas as `--move-volumes` does: one at a time, each to the
/// node that the leader would choose. A volume's tasks move before the next volume does.
fn move_volumes(
    call: Call<'_>,
    copy: &mut Forecast,
    node_id: NodeId,
    goes_on: &dyn Fn() -> bool,
) -> Result<(), Failure> {
    while goes_on() {
        let state = copy.state.clone();
        let Some(volume) = held_volumes(&state, node_id).last() else { break };
        let request = ReplaceVolumeData {
            volume_id: volume.id,
            id: OperationId::from_bits(call.context.ids.bits()),
            source: DataSource::Holder,
            target: None,
            holder_is_off: false,
            force: false,
        };
        let now = call.context.clock.now();
        for begun in replacement(&state, &request, false, now, &*call.context.ids)? {
            if let StoreAction::Update(Object::Volume(moving)) = begun
                && let Some(operation) = &moving.status.operation
            {
                stop(copy, running(state.volume_tasks(moving.id)))?;
                copy.assume_holder(&moving, operation.target);
            }
        }
        while goes_on() && copy.step().map_err(refusal)? {}
    }
    Ok(())
}

fn what_is_left(
    state: &State,
    volume: &Volume,
    failover_to: Option<NodeId>,
    now: Timestamp,
) -> LostVolume {
    let copies = failover::sound_copies(volume).filter(|(id, _)| state.ready_node(*id).is_some());
    LostVolume {
        name: volume.name.clone(),
        copy: copies
            .max_by_key(|(id, _)| volume.copy_rank(*id))
            .map(|(id, as_of)| (state.node_name(id), as_of)),
        failover_to: failover_to.map(|id| state.node_name(id)),
        backup_at: backup_as_of(state, volume),
        member: replica_group::member_loss(state, volume, now),
    }
}
