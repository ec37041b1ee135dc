//! A simulated user who rebalances a service whose tasks all run on one node, and checks of the
//! resulting task moves.

use crate::api::Api;
use crate::milestone::Milestone;
use crate::specs;
use crate::world::{LEAVER, World};
use rand::RngExt as _;
use shoal_model::control::request::{CreateService, GetService, RebalanceServices, RemoveService};
use shoal_model::spec::placement::{Move, Rebalance};
use shoal_model::{ServiceId, ServiceMode, TaskId, TaskState};
use shoal_rules::task::in_rotation;
use shoal_store::State;
use std::collections::BTreeSet;

/// The replicas of the crowded service. Spreading them from one node over two takes two moves.
const REPLICAS: u64 = 4;

/// The base from which this user's service ids are numbered.
const FIRST_ID: u128 = 2_000_000;

/// Rebalances one service after the other, until the faults have ended and a task has moved. The
/// last service stays.
pub(crate) async fn run_user(world: World) {
    let mut api = Api::new(world.clone());
    for round in 1.. {
        let id = ServiceId::from_bits(FIRST_ID + round);
        rebalance_crowded_service(&mut api, id, format!("crowded{round}")).await;
        if world.have_faults_ended() && world.has_reached(Milestone::TaskRebalanced) {
            return;
        }
        api.insist(RemoveService(id)).await;
    }
}

/// Creates a service and rebalances it. The service may run on the nodes that have its name as a
/// label: one node at first, and then two.
async fn rebalance_crowded_service(api: &mut Api, id: ServiceId, name: String) {
    let first = api.random.random_range(1..LEAVER - 1);
    let second = api.random.random_range(first + 1..LEAVER);
    api.world.want_label(first, &name);
    let mut spec = specs::service(name.clone(), ServiceMode::Replicated { replicas: REPLICAS });
    spec.task.placement.constraints.push(format!("node.labels.{name}==true"));
    spec.rebalance_after_ms = Some(1_000);
    spec.routes.push(specs::route(&format!("{name}.test")));
    api.insist(CreateService { id, spec: Box::new(spec), is_strict: false }).await;
    api.wait_for(|state| {
        let serving = state.tasks_by_service(id).filter(|task| in_rotation(state, task));
        (serving.count() as u64 >= REPLICAS).then_some(())
    })
    .await;
    api.world.want_label(second, &name);
    api.wait_for(|state| {
        let node = state.node(api.world.node_id(second)?)?;
        node.spec.labels.contains_key(&name).then_some(())
    })
    .await;
    api.insist(RebalanceServices(vec![id])).await;
    while api.insist(GetService(id)).await.is_some_and(|view| is_busy(&view.service.rebalance)) {
        api.pause().await;
    }
}

const fn is_busy(rebalance: &Rebalance) -> bool {
    rebalance.requested_at.is_some() || rebalance.current.is_some()
}

/// The services whose rebalancing has not ended.
pub(crate) fn unwell(state: &State) -> Vec<String> {
    let busy = state.services().filter(|service| is_busy(&service.rebalance));
    busy.map(|service| format!("{} is rebalanced: {:?}", service.spec.name, service.rebalance))
        .collect()
}

/// Follows the moves through the versions of the store.
#[derive(Debug, Default)]
pub(crate) struct MoveWatch {
    /// The replacement tasks of moves that have been in rotation at some time.
    proved: BTreeSet<TaskId>,
    /// The replacement tasks of moves whose old task was hit by a fault. Such an old task may be
    /// stopped at any time.
    excused: BTreeSet<TaskId>,
}

impl MoveWatch {
    /// Checks that only one task moves at a time in the cluster, and that no move takes a service
    /// below its desired replica count.
    pub(crate) fn look(&mut self, world: &World, state: &State) {
        let services = state.services().filter(|service| !service.pending_delete);
        let moves: Vec<Move> = services.filter_map(|service| service.rebalance.current).collect();
        if moves.len() > 1 {
            world.trace().violation(format!("several tasks move at once: {moves:?}"));
        }
        for Move { old, new, .. } in moves {
            if state.task(new).is_some_and(|task| in_rotation(state, task)) {
                self.proved.insert(new);
            }
            let Some(old) = state.task(old) else { continue };
            let node = old.node_id.and_then(|id| state.node(id));
            let is_stopped = old.desired > TaskState::Running;
            let is_healthy =
                old.status.state == TaskState::Running && node.is_some_and(|node| !node.is_down());
            if !is_healthy {
                self.excused.insert(new);
            } else if is_stopped && self.proved.contains(&new) {
                world.reach(Milestone::TaskRebalanced);
            } else if is_stopped && !self.excused.contains(&new) {
                let name = old.name();
                world.trace().violation(format!("`{name}` is stopped before its successor serves"));
            }
        }
    }
}
