//! Turns a node's checked reports into store actions, as fast as its write budget allows.
//!
//! Reports that exceed the budget wait here until the node's next message, and a newer report
//! replaces an older one. So a flood costs only one report of each kind in memory, and an honest
//! node loses nothing.

use super::liveness::HOLD_MAX;
use crate::context::Context;
use crate::write_budget::Lane;
use shoal_model::cluster::level;
use shoal_model::messages::session::NodeVolumes;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{
    Node, NodeDescription, NodeId, NodeState, NodeStatus, TaskId, TaskState, TaskStatus, Volume,
    codec,
};
use shoal_rules::cluster::claims::yield_to_rivals;
use shoal_store::{State, accepts_report};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// How often a node's description is rechecked while the stored one differs from what the node
/// sent.
const RECHECK_PERIOD: Duration = Duration::from_secs(1);

/// How many statuses are charged to the budget at once. This limits how far a node can overdraw its
/// budget.
const STATUSES_PER_CHARGE: usize = 32;

/// The unwritten reports of one session.
pub(super) struct Backlog {
    node_id: NodeId,
    /// The remote address of the session.
    addr: String,
    description: Box<NodeDescription>,
    /// When to next compare the node's description with the store. `None` if it is completely
    /// stored.
    describe_at: Option<Instant>,
    /// The volumes that were reported with the description. They are written to the store once.
    volumes: Option<NodeVolumes>,
    hold: Option<Duration>,
    /// The number of a batch of statuses, and the rest of its actions.
    statuses: Option<(u64, Vec<StoreAction>)>,
    /// The statuses with fields that the feature level is too low to store. They are written again
    /// when the level rises, because a node doesn't resend the status of a task that just keeps
    /// running.
    awaiting_level: BTreeMap<TaskId, TaskStatus>,
}

/// Returns the lowest feature level at which the store keeps the persistent parts of a status.
const fn level_of(status: &TaskStatus) -> u32 {
    match (
        status.listening_ports.is_empty() && !status.is_unkillable,
        status.nested_volumes.is_empty(),
    ) {
        (false, _) => level::V0_4,
        (true, false) => level::V0_2,
        (true, true) => level::BASELINE,
    }
}

impl Backlog {
    pub(super) fn new(node_id: NodeId, addr: IpAddr) -> Self {
        Self {
            node_id,
            addr: addr.to_string(),
            description: Box::default(),
            describe_at: None,
            volumes: None,
            hold: None,
            statuses: None,
            awaiting_level: BTreeMap::new(),
        }
    }

    pub(super) fn describe(&mut self, description: Box<NodeDescription>, volumes: NodeVolumes) {
        (self.description, self.volumes) = (description, Some(volumes));
        self.describe_at = Some(Instant::now());
    }

    /// Queues a hold: a time for which a restarting node is not declared down. A duration of zero
    /// ends the hold.
    pub(super) fn hold(&mut self, duration: Duration) {
        self.hold = Some(duration.min(HOLD_MAX));
    }

    /// Each batch from a node repeats everything that is unacknowledged, so a new batch replaces
    /// the previous one.
    pub(super) fn statuses(&mut self, state: &State, batch: u64, all: Vec<(TaskId, TaskStatus)>) {
        self.awaiting_level.retain(|id, _| state.task(*id).is_some());
        for (id, status) in &all {
            if state.feature_level() < level_of(status) {
                self.awaiting_level.insert(*id, status.clone());
            } else {
                self.awaiting_level.remove(id);
            }
        }
        self.statuses = Some((batch, status_actions(state, self.node_id, all)));
    }

    /// Forgets a batch of which a part was lost, so that it is not acknowledged. The node will
    /// repeat it.
    pub(super) fn drop_statuses(&mut self) {
        self.statuses = None;
    }

    /// Returns the status writes that are due, and the batch number if they complete their batch.
    pub(super) fn due_statuses(&mut self, context: &Context) -> (Vec<StoreAction>, Option<u64>) {
        let Some((batch, waiting)) = &mut self.statuses else {
            return (self.due_after_upgrade(context), None);
        };
        let is_paid = |it: &&[_]| context.budgets.admit(self.node_id, Lane::Tasks, *it).is_ok();
        let paid: usize =
            waiting.chunks(STATUSES_PER_CHARGE).take_while(is_paid).map(<[_]>::len).sum();
        let actions = waiting.drain(..paid).collect();
        let batch = waiting.is_empty().then_some(*batch);
        self.statuses.take_if(|_| batch.is_some());
        (actions, batch)
    }

    fn due_after_upgrade(&mut self, context: &Context) -> Vec<StoreAction> {
        if self.awaiting_level.is_empty() {
            return Vec::new();
        }
        let state = context.store.view();
        let is_due =
            |_: &TaskId, status: &mut TaskStatus| level_of(status) <= state.feature_level();
        let due = self.awaiting_level.extract_if(.., is_due).take(STATUSES_PER_CHARGE);
        let news = due.filter(|(id, status)| {
            state.task(*id).is_some_and(|task| accepts_report(&task.status, status))
        });
        news.map(|(task_id, status)| StoreAction::SetTaskStatus { task_id, status: status.into() })
            .collect()
    }

    /// Returns the change to the node's hold that is due to be written, and whether it starts a
    /// hold.
    pub(super) fn due_hold(
        &mut self,
        context: &Context,
        node: &Node,
    ) -> Option<(StoreAction, bool)> {
        self.hold.take_if(|duration| duration.is_zero() && node.hold_until.is_none());
        let node_id = self.node_id;
        let duration = self.hold?;
        let until = (!duration.is_zero()).then(|| context.clock.now().plus(duration));
        let action = StoreAction::SetNodeHold { node_id, until };
        context.budgets.admit(node_id, Lane::Node, &action).ok()?;
        self.hold = None;
        match until {
            Some(_) => info!(%node_id, hold_ms = duration.as_millis(), "node announced a restart"),
            None => info!(%node_id, "node has restarted"),
        }
        Some((action, until.is_some()))
    }

    /// Returns the writes for what has changed in the node's description. Most sessions of a known
    /// node write nothing.
    pub(super) fn due_description(
        &mut self,
        context: &Context,
        state: &State,
        node: &Node,
    ) -> Vec<StoreAction> {
        let node_id = self.node_id;
        let now = Instant::now();
        if self.describe_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.describe_at = Some(now + RECHECK_PERIOD);
        let claim = (NodeDescription::clone(&self.description), self.addr.as_str());
        let description = yield_to_rivals(state, node, claim, context.clock.now());
        // Check a fresh report once more later, because an older report may still be waiting to be
        // committed.
        let is_whole = node.description.as_ref() == Some(&*self.description);
        let is_final = self.volumes.is_none() && is_whole && description == *self.description;
        let corrections = description.corrections.join("; ");
        let news = (!is_stored(state, node, &description)).then(|| Box::new(description));
        let is_corrected = news.is_some() && !corrections.is_empty();
        let is_ready = node.status.state == NodeState::Ready && node.status.addr == self.addr;
        let mut actions = Vec::new();
        if news.is_some() || !is_ready || !node.status.message.is_empty() {
            let addr = self.addr.clone();
            let status = NodeStatus { state: NodeState::Ready, message: String::new(), addr };
            actions.push(StoreAction::SetNodeStatus { node_id, status, description: news });
        }
        if let Some(NodeVolumes { present, removed }) = &self.volumes {
            actions.extend(removed.iter().filter_map(|name| volume_removed(state, node_id, name)));
            actions.extend(materialized(state, node_id, present.iter().cloned()));
        }
        if actions.is_empty() {
            self.describe_at.take_if(|_| is_final);
        } else if context.budgets.admit(node_id, Lane::Node, &actions).is_err() {
            return Vec::new();
        }
        self.volumes = None;
        if !is_ready {
            info!(%node_id, addr = self.addr, "node is ready");
        }
        if is_corrected {
            warn!(%node_id, corrections, "a node's description was corrected");
        }
        actions
    }
}

/// The writes for the statuses that a node has reported.
pub fn status_actions(
    state: &State,
    node_id: NodeId,
    all: Vec<(TaskId, TaskStatus)>,
) -> Vec<StoreAction> {
    // Record that the volumes of running tasks exist. The tasks may have written to them, even if
    // the node dies before it reports its volumes.
    let running = all.iter().filter(|(_, status)| status.state == TaskState::Running);
    let used = running.filter_map(|(id, _)| state.task(*id)).flat_map(|task| &task.volumes);
    let materialized = materialized(state, node_id, used.map(|used| used.name.clone()));
    let news = all.into_iter().filter(|(id, status)| {
        state.task(*id).is_some_and(|task| accepts_report(&task.status, status))
    });
    let news =
        news.map(|(task_id, status)| StoreAction::SetTaskStatus { task_id, status: status.into() });
    materialized.into_iter().chain(news).collect()
}

/// Whether the node's description is stored completely, as far as the feature level allows.
fn is_stored(state: &State, node: &Node, description: &NodeDescription) -> bool {
    let at_level =
        |description: &NodeDescription| codec::encode_at(state.feature_level(), description).ok();
    let stored = node.description.as_ref();
    stored.is_some_and(|stored| stored == description || at_level(stored) == at_level(description))
}

/// Records that the volumes of these `names` exist on the node, unless the store knows that
/// already.
fn materialized(
    state: &State,
    node_id: NodeId,
    names: impl Iterator<Item = String>,
) -> Option<StoreAction> {
    let is_new = |name: &String| {
        state
            .volume_by_name(node_id, name)
            .is_some_and(|volume| !volume.materialized && !volume.status.awaits_data)
    };
    let names: Vec<_> = names.filter(is_new).collect();
    (!names.is_empty()).then_some(StoreAction::SetVolumesMaterialized { node_id, names })
}

/// Handles a volume that the user has removed on its node. The next task in its slots may get a new
/// volume on any node.
fn volume_removed(state: &State, node_id: NodeId, name: &str) -> Option<StoreAction> {
    let volume = state.volume_by_name(node_id, name)?;
    // Removing the record would remove the copies too, and they may be the only data left. A
    // running operation also removes directories, so the removal may not be the user's.
    let is_busy = volume.status.operation.is_some() || volume.status.awaits_data;
    if is_busy || volume.whole_copies().next().is_some() || state.unsettled_node(volume).is_some() {
        return None;
    }
    if state.volume_user(volume).is_none() {
        let key = ObjectKey::Volume(volume.id);
        let version = Some(volume.meta.version);
        return Some(StoreAction::Remove { key, version });
    }
    // A volume that is not materialized needs no change, because it is about to be created.
    let mut volume = volume.materialized.then(|| Volume::clone(volume))?;
    volume.materialized = false;
    Some(StoreAction::Update(Object::Volume(Box::new(volume))))
}
