//! Serves a watch from this manager's own store, whether it leads or not.
//!
//! A position is a Raft index, so it means the same on every manager. A watch queues only keys, and
//! reads each object when it sends it. A slow client therefore costs a bounded amount of memory,
//! and never makes the store wait.

use super::forward::{ControlApi, LEADER_WAIT_MAX};
use super::{node, secret, service};
use crate::context::Context;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_model::access::{Access, Role};
use shoal_model::control::{WatchEvent, WatchKind, WatchRequest, WatchStart};
use shoal_model::network::Endpoint;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::ObjectKey;
use shoal_model::{CredentialId, Network, Task, Version};
use shoal_rules::access::{self, Sight};
use shoal_rules::data::volumes::failover::with_outcome;
use shoal_store::consensus::{Leadership, Member};
use shoal_store::{Entity, State, Subject, WatchItem, Watcher};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A watch reports its position at least this often, so that both ends notice a dead connection.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(10);
/// The least time between two rounds of events. The changes in between are merged.
const ROUND_SPACING: Duration = Duration::from_millis(20);

impl ControlApi {
    /// The events of a watch. An error is the last item: the manager is stopping, is behind, or has
    /// no leader.
    pub fn watch(&self, request: WatchRequest) -> BoxStream<'static, Result<WatchEvent, RpcError>> {
        self.watch_as(None, request)
    }

    /// As [`Self::watch`], for the user who has logged in with `credential`. `None` is root.
    pub fn watch_as(
        &self,
        credential: Option<CredentialId>,
        request: WatchRequest,
    ) -> BoxStream<'static, Result<WatchEvent, RpcError>> {
        let context = self.context.clone();
        let watch = Watch {
            // Subscribe before taking the first view, so that no change is missed in between.
            changes: context.store.watch(),
            view: context.store.view(),
            leadership: context.consensus.leadership(),
            members: Vec::new(),
            position: None,
            must_reset: false,
            pending: BTreeSet::new(),
            in_round: false,
            heartbeat_at: Instant::now() + HEARTBEAT_PERIOD,
            context,
            request,
            credential,
            access: Arc::new(Access::stranger()),
        };
        let next = async |watch: Option<Watch>| {
            let mut watch = watch?;
            // End the watch when the manager stops. Otherwise it would keep the control port bound.
            let stop = watch.context.cancel.clone();
            let event = stop.run_until_cancelled(watch.next()).await;
            let event = event.unwrap_or_else(|| Err(unavailable("the manager is stopping")));
            let rest = event.is_ok().then_some(watch);
            Some((event, rest))
        };
        stream::unfold(Some(watch), next).boxed()
    }
}

struct Watch {
    context: Context,
    request: WatchRequest,
    credential: Option<CredentialId>,
    /// The user's permissions. They are looked up again for each round.
    access: Arc<Access>,
    changes: Watcher,
    leadership: tokio::sync::watch::Receiver<Leadership>,
    /// The view from which the objects of the current round are read.
    view: Arc<State>,
    members: Vec<Member>,
    /// Every change up to this position is sent or pending. `None` before the first round.
    position: Option<Version>,
    must_reset: bool,
    pending: BTreeSet<Subject>,
    /// A round has begun, and its `Synced` has not been sent.
    in_round: bool,
    heartbeat_at: Instant,
}

impl Watch {
    async fn next(&mut self) -> Result<WatchEvent, RpcError> {
        if !self.in_round {
            let is_first = self.position.is_none();
            match self.position {
                None => self.start().await?,
                Some(position) => self.gather(position).await?,
            }
            self.members = self.context.consensus.members();
            let access = self.view.access_of(self.credential, self.context.clock.now())?;
            access.require_anywhere(Role::Viewer)?;
            // Resend everything if the user's grants have changed, because different objects are
            // then visible.
            if !is_first && access.grants() != self.access.grants() {
                self.catch_up(None);
            }
            self.access = access;
            self.in_round = true;
        }
        if std::mem::take(&mut self.must_reset) {
            return Ok(WatchEvent::Reset);
        }
        loop {
            // Sending a snapshot never waits, so yield here. Otherwise it would block the thread
            // that handles the node's heartbeats.
            tokio::task::consume_budget().await;
            let Some(Subject { key, kind, stack, .. }) = self.pending.pop_first() else { break };
            if kind == WatchKind::Node || self.access.sees(stack.as_deref()) {
                let event = self.read(key).and_then(|event| self.shown(event));
                return Ok(event.unwrap_or(WatchEvent::Removed(kind, key)));
            }
        }
        self.in_round = false;
        Ok(WatchEvent::Synced(self.position.unwrap_or_default()))
    }

    async fn start(&mut self) -> Result<(), RpcError> {
        match self.request.start {
            WatchStart::Now => self.position = Some(self.view.version()),
            WatchStart::Snapshot => self.catch_up(None),
            WatchStart::After(position) => {
                let deadline = Instant::now() + LEADER_WAIT_MAX;
                while self.context.store.view().version() < position {
                    if Instant::now() >= deadline {
                        return Err(unavailable(format!(
                            "this manager has not reached position {position}: try another one, or \
                             start without a position if the cluster was restored"
                        )));
                    }
                    sleep(ROUND_SPACING).await;
                }
                self.catch_up(Some(position));
            }
        }
        Ok(())
    }

    /// Queues the changes after `position`, or all objects if this manager no longer has the
    /// changes back to that position.
    fn catch_up(&mut self, position: Option<Version>) {
        self.view = self.context.store.view();
        let removed = position.and_then(|position| self.context.store.removed_after(position));
        let after = position.filter(|_| removed.is_some());
        self.must_reset = after.is_none();
        let changed = self.view.entities().filter(|it| Some(it.meta().version) > after);
        let changed = changed.filter_map(|entity| Subject::of(&entity));
        changed.chain(removed.into_iter().flatten()).for_each(|subject| self.queue(subject));
        self.queue_managers();
        self.position = Some(self.view.version());
    }

    /// Waits until there is something to send, or a heartbeat is due.
    async fn gather(&mut self, mut position: Version) -> Result<(), RpcError> {
        sleep(ROUND_SPACING).await;
        while self.pending.is_empty() {
            let mut item = tokio::select! {
                biased;
                () = sleep_until(self.heartbeat_at) => {
                    self.require_leader().await?;
                    break;
                }
                Ok(()) = self.leadership.changed() => {
                    self.queue_managers();
                    continue;
                }
                item = self.changes.next() => Some(item.ok_or_else(|| unavailable("the manager is stopping"))?),
            };
            while let Some(next) = item {
                let WatchItem::Changes(batch) = next else {
                    self.catch_up(Some(position));
                    return Ok(());
                };
                if batch.version > position {
                    position = batch.version;
                    let objects = batch.changes.iter().filter_map(|change| change.newest());
                    objects.filter_map(Subject::of).for_each(|subject| self.queue(subject));
                }
                item = self.changes.try_next();
            }
        }
        (self.position, self.view) = (Some(position), self.context.store.view());
        Ok(())
    }

    /// Fails if this manager has no leader. A partitioned manager receives no changes, and that
    /// must not look like an idle cluster to the client.
    async fn require_leader(&mut self) -> Result<(), RpcError> {
        let mut leadership = self.leadership.clone();
        let is_led = |now: &Leadership| {
            matches!(now, Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) })
        };
        // Check for a lost quorum too, because a partitioned Raft follower still reports its last
        // leader.
        let is_cut_off = self.context.lost_quorum.borrow().is_some();
        if is_cut_off
            || !matches!(timeout(LEADER_WAIT_MAX, leadership.wait_for(is_led)).await, Ok(Ok(_)))
        {
            return Err(unavailable(
                "this manager has no leader: resume the watch on another manager",
            ));
        }
        self.heartbeat_at = Instant::now() + HEARTBEAT_PERIOD;
        Ok(())
    }

    /// Queues an event for each manager's node. Leadership is part of a node's view, but is not in
    /// the store.
    fn queue_managers(&mut self) {
        for member in self.context.consensus.members() {
            if self.view.node(member.node_id).is_some() {
                let key = ObjectKey::Node(member.node_id);
                self.queue(Subject { key, kind: WatchKind::Node, service_id: None, stack: None });
            }
        }
    }

    fn queue(&mut self, subject: Subject) {
        if self.request.service_id.is_some_and(|id| subject.service_id != Some(id)) {
            return;
        }
        if self.request.kinds.contains(&subject.kind) {
            self.pending.insert(subject.clone());
        }
        if let (WatchKind::Task, Some(id)) = (subject.kind, subject.service_id) {
            self.queue(Subject {
                key: ObjectKey::Service(id),
                kind: WatchKind::Service,
                ..subject
            });
        }
    }

    fn shown(&self, event: WatchEvent) -> Option<WatchEvent> {
        if self.access.is_admin() {
            return Some(event);
        }
        access::event(Sight { state: &self.view, access: &self.access }, event)
    }

    /// Returns `None` if users should see the object as deleted.
    fn read(&self, key: ObjectKey) -> Option<WatchEvent> {
        let state = &*self.view;
        Some(match state.get(key)? {
            Entity::Service(it) if !it.pending_delete => {
                WatchEvent::Service(Box::new(service::listed(state, &it, self.context.clock.now())))
            }
            Entity::Task(task) => {
                let network = |endpoint: &Endpoint| {
                    Some((endpoint.network_id, Network::clone(state.network(endpoint.network_id)?)))
                };
                let networks = task.endpoints.iter().filter_map(network).collect();
                WatchEvent::Task(Box::new(Task::clone(&task)), networks)
            }
            Entity::Node(it) => {
                let mut view = node::view(state, &it, &self.members);
                // A follower can't tell whether the leader can reach another follower, so it uses
                // the node's state.
                view.reachable |= !self.leadership.borrow().is_leader() && !it.is_down();
                WatchEvent::Node(Box::new(view))
            }
            Entity::Network(it) => WatchEvent::Network(Box::new(Network::clone(&it))),
            Entity::Volume(it) => WatchEvent::Volume(Box::new(with_outcome(
                &self.view,
                &it,
                self.context.clock.now(),
            ))),
            Entity::Secret(it) => WatchEvent::Secret(Box::new(secret::shown(&it, false))),
            _ => return None,
        })
    }
}

fn unavailable(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, message)
}
