//! The feeds of one leadership term: the updates that each node has received and applied.

use super::catalogue::{Catalogue, Differences, Topic, dirty};
use super::inbox::Inbox;
use super::lag::Lags;
use super::rotation::Schedule;
use super::traffic::{NodeTraffic, Traffic};
use parking_lot::{Mutex, MutexGuard};
use shoal_model::control::NodeNetworkView;
use shoal_model::messages::netstate::{NetChange, NetKey, NetRecord};
use shoal_model::route::proxy::{FailingPaths, ProxyReport};
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use shoal_model::store::command::ObjectKey;
use shoal_model::{NodeId, TaskId, Version};
use shoal_rules::cluster::claims::{draining, proxy_report, suspects, traffic_poll_answer};
use shoal_store::consensus::WallClock;
use shoal_store::{ChangeBatch, State, Store, WatchItem, Watcher};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Which nodes have a live lease.
pub(crate) trait Leases: Send + Sync {
    /// The nodes that may still act on updates that they received earlier.
    fn live(&self, state: &State) -> BTreeSet<NodeId>;
}

/// A version was not applied everywhere in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("network state version {version} is not applied on every node: {} of them did not \
     respond", nodes.len())]
pub struct NotConfirmed {
    pub version: Version,
    /// The nodes that have a live lease and have not applied it.
    pub nodes: BTreeSet<NodeId>,
}

/// Maximum number of changes queued for a node; beyond this it gets the full state again.
const CHANGES_WAITING_MAX: usize = 20_000;

/// How often a waiter checks for expired leases.
const LEASES_PERIOD: Duration = Duration::from_millis(50);

/// [`FeedTerm::pace`] waits one millisecond per this many nodes.
const NODES_PER_MILLISECOND: usize = 25;

/// How often the leader checks which nodes are due for key rotation.
const SCHEDULE_PERIOD: Duration = Duration::from_secs(10);

/// The feeds' state for one term of leadership. It is dropped when the term ends.
pub(crate) struct FeedTerm {
    store: Store,
    leases: Arc<dyn Leases>,
    inner: Mutex<Inner>,
    lags: Mutex<Lags>,
    pub(super) inbox: Inbox,
    /// Notified when a node reports which peers do not respond to its probes.
    pub(super) has_suspects: Notify,
    /// Incremented whenever the confirmed version may have advanced.
    progress: watch::Sender<u64>,
    cancel: CancellationToken,
}

#[derive(Default)]
struct Inner {
    catalogue: Catalogue,
    /// Every change up to this version has been distributed to the feeds.
    handed_out: Version,
    feeds: BTreeMap<NodeId, Feed>,
    followers: BTreeMap<Topic, BTreeSet<NodeId>>,
    opened: u64,
    /// The tasks to which each node's proxy had open requests at its last report, with the id of
    /// the feed that reported them. Entries outlive that feed, because the requests do too.
    draining: BTreeMap<NodeId, (u64, BTreeSet<TaskId>)>,
}

/// One node's feed.
struct Feed {
    id: u64,
    topics: BTreeSet<Topic>,
    pending: Pending,
    wake: Arc<Notify>,
    /// Version of the newest change that concerns the node.
    concerned: Version,
    /// The version that the node reports as applied.
    applied: Version,
    /// The version last announced to this node as having reached all nodes.
    announced: Version,
    traffic: Option<NodeTraffic>,
    /// The peers that do not answer the node's probes.
    suspects: BTreeSet<NodeId>,
}

/// Updates queued for a node.
#[derive(Default)]
struct Pending {
    changes: BTreeMap<NetKey, Option<Arc<NetRecord>>>,
    complete: bool,
    confirmed: Option<Version>,
    rotate_key: bool,
    traffic_poll: Option<Arc<TrafficPoll>>,
}

/// The next item that a stream sends.
pub(super) struct FeedBatch {
    pub(super) update: Option<Update>,
    pub(super) confirmed: Option<Version>,
    pub(super) rotate_key: bool,
    pub(super) traffic_poll: Option<Arc<TrafficPoll>>,
}

/// A new state of a node.
pub(super) struct Update {
    pub(super) complete: bool,
    pub(super) version: Version,
    pub(super) changes: Vec<Changed>,
}

/// A change that refers to its shared record instead of copying it.
pub(super) enum Changed {
    Put(Arc<NetRecord>),
    Remove(NetKey),
}

impl Changed {
    pub(super) fn bytes_about(&self) -> usize {
        match self {
            Self::Put(record) => record.bytes_about(),
            Self::Remove(_) => size_of::<NetKey>(),
        }
    }

    pub(super) fn to_change(&self) -> NetChange {
        match self {
            Self::Put(record) => NetChange::Put(NetRecord::clone(record)),
            Self::Remove(key) => NetChange::Remove(*key),
        }
    }
}

impl Feed {
    /// The newest version that the node is up to date with. Changes that don't concern it need no
    /// acknowledgement.
    fn in_force(&self, handed_out: Version) -> Version {
        if self.applied >= self.concerned { handed_out } else { self.applied }
    }

    fn put(&mut self, key: NetKey, record: Option<&Arc<NetRecord>>, version: Version) {
        self.concerned = version;
        if self.pending.complete {
            return;
        }
        self.pending.changes.insert(key, record.cloned());
        if self.pending.changes.len() > CHANGES_WAITING_MAX {
            self.complete(version);
        }
    }

    fn complete(&mut self, version: Version) {
        self.concerned = version;
        self.pending.complete = true;
        self.pending.changes.clear();
    }
}

impl Inner {
    fn apply(&mut self, differences: &Differences, version: Version) {
        let mut woken = BTreeSet::new();
        for node_id in &differences.followers {
            if self.follow_topics(*node_id, version) {
                woken.insert(*node_id);
            }
        }
        for difference in &differences.records {
            let now = self.followers_of(&difference.after);
            let former = self.followers_of(&difference.before);
            for node_id in former.union(&now) {
                let Some(feed) = self.feeds.get_mut(node_id) else {
                    continue;
                };
                let record = difference.record.as_ref().filter(|_| now.contains(node_id));
                feed.put(difference.key, record, version);
                woken.insert(*node_id);
            }
        }
        self.handed_out = self.handed_out.max(version);
        for node_id in woken {
            if let Some(feed) = self.feeds.get(&node_id) {
                feed.wake.notify_one();
            }
        }
    }

    /// Queues the full state for a node whose topics have changed. Returns whether they have
    /// changed.
    fn follow_topics(&mut self, node_id: NodeId, version: Version) -> bool {
        let topics = self.catalogue.topics(node_id);
        let Some(feed) = self.feeds.get_mut(&node_id) else {
            return false;
        };
        if feed.topics == topics {
            return false;
        }
        feed.complete(version);
        let former = std::mem::replace(&mut feed.topics, topics.clone());
        self.unfollow(node_id, &former);
        for topic in topics {
            self.followers.entry(topic).or_default().insert(node_id);
        }
        true
    }

    fn unfollow(&mut self, node_id: NodeId, topics: &BTreeSet<Topic>) {
        for topic in topics {
            if let Some(followers) = self.followers.get_mut(topic) {
                followers.remove(&node_id);
                if followers.is_empty() {
                    self.followers.remove(topic);
                }
            }
        }
    }

    fn followers_of(&self, topics: &BTreeSet<Topic>) -> BTreeSet<NodeId> {
        let followers = topics.iter().filter_map(|topic| self.followers.get(topic));
        followers.flatten().copied().collect()
    }

    /// Ends the feed of a node.
    fn forget(&mut self, node_id: NodeId) {
        if let Some(feed) = self.feeds.remove(&node_id) {
            self.unfollow(node_id, &feed.topics);
            feed.wake.notify_one();
        }
    }

    fn start_over(&mut self, state: &State) {
        self.catalogue = Catalogue::of(state);
        self.handed_out = state.version();
        let gone = self.feeds.keys().filter(|id| state.node(**id).is_none());
        for node_id in gone.copied().collect::<Vec<_>>() {
            self.forget(node_id);
        }
        let nodes: Vec<NodeId> = self.feeds.keys().copied().collect();
        for node_id in nodes {
            self.follow_topics(node_id, state.version());
            if let Some(feed) = self.feeds.get_mut(&node_id) {
                feed.complete(state.version());
                feed.wake.notify_one();
            }
        }
    }

    /// The nodes whose confirmation is required: those that have a live lease, and either a feed or
    /// an overlay.
    fn counted<'a>(
        &'a self,
        state: &'a State,
        live: &'a BTreeSet<NodeId>,
    ) -> impl Iterator<Item = (NodeId, Option<&'a Feed>)> + 'a {
        live.iter().filter_map(|node_id| {
            let feed = self.feeds.get(node_id);
            let described = || {
                let description = state.node(*node_id)?.description.as_ref()?;
                description.wireguard.as_ref()
            };
            // A node with neither a feed nor an overlay is not waited for, because it has no routes
            // to other nodes' tasks that an update could withdraw.
            (feed.is_some() || described().is_some()).then_some((*node_id, feed))
        })
    }
}

impl FeedTerm {
    /// Initializes from the store's current content, so a feed can be opened immediately. Later
    /// changes arrive through a watcher that was created before this call.
    pub(super) fn new(store: Store, leases: Arc<dyn Leases>, cancel: CancellationToken) -> Self {
        let mut inner = Inner::default();
        inner.start_over(&store.view());
        Self {
            store,
            leases,
            inner: Mutex::new(inner),
            lags: Mutex::default(),
            inbox: Inbox::default(),
            has_suspects: Notify::new(),
            progress: watch::Sender::new(0),
            cancel,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    fn progressed(&self) {
        self.progress.send_modify(|count| *count += 1);
    }

    pub(super) fn cancel(&self) -> &CancellationToken {
        &self.cancel
    }

    /// Follows the store and routes changes to the affected nodes; ends with the store.
    pub(crate) async fn run(&self, mut watcher: Watcher) {
        let follow = async {
            while let Some(item) = watcher.next().await {
                self.take(item, &mut watcher);
                self.progressed();
            }
        };
        tokio::select! {
            () = follow => {}
            () = self.emit_confirmed() => {}
        }
    }

    /// Processes an item together with all that have arrived since, so records are examined only
    /// once.
    pub(super) fn take(&self, first: WatchItem, watcher: &mut Watcher) {
        let mut batches: Vec<Arc<ChangeBatch>> = Vec::new();
        let mut next = Some(first);
        while let Some(item) = next {
            match item {
                WatchItem::Changes(batch) => batches.push(batch),
                WatchItem::Resync => {
                    // Changes were missed, so rebuild from the current view. It already includes
                    // the changes that are still in the queue, so those will have no effect.
                    self.lock().start_over(&self.store.view());
                    return;
                }
            }
            next = watcher.try_next();
        }
        let state = self.store.view();
        let mut keys = BTreeSet::new();
        for batch in &batches {
            for change in &batch.changes {
                dirty(&state, change, &mut keys);
            }
        }
        let Some(last) = batches.last() else {
            return;
        };
        let mut inner = self.lock();
        let differences = inner.catalogue.update(&state, keys);
        inner.apply(&differences, last.version);
        let changes = batches.iter().flat_map(|batch| &batch.changes);
        for change in changes.filter(|change| change.after.is_none()) {
            if let ObjectKey::Node(id) = change.key {
                inner.forget(id);
            }
        }
    }

    /// Opens a node's feed, and closes its previous feed.
    pub(super) fn open(&self, node_id: NodeId) -> (u64, Arc<Notify>) {
        let mut inner = self.lock();
        inner.opened += 1;
        let id = inner.opened;
        let wake = Arc::new(Notify::new());
        let mut feed = Feed {
            id,
            topics: inner.catalogue.topics(node_id),
            pending: Pending::default(),
            wake: Arc::clone(&wake),
            concerned: Version(0),
            applied: Version(0),
            announced: Version(0),
            traffic: None,
            suspects: BTreeSet::new(),
        };
        feed.complete(inner.handed_out);
        feed.wake.notify_one();
        for topic in feed.topics.clone() {
            inner.followers.entry(topic).or_default().insert(node_id);
        }
        if let Some(former) = inner.feeds.insert(node_id, feed) {
            former.wake.notify_one();
            let topics = inner.catalogue.topics(node_id);
            let stale = former.topics.difference(&topics).copied().collect();
            inner.unfollow(node_id, &stale);
        }
        (id, wake)
    }

    /// Forgets a feed unless a newer one has taken its place.
    pub(super) fn close(&self, node_id: NodeId, id: u64) {
        let mut inner = self.lock();
        if inner.feeds.get(&node_id).is_some_and(|feed| feed.id == id) {
            inner.forget(node_id);
        }
        drop(inner);
        self.progressed();
    }

    /// Takes what the feed is to send next. Returns `None` if a newer feed has replaced it or the
    /// node was removed.
    pub(super) fn next_batch(&self, node_id: NodeId, id: u64) -> Option<FeedBatch> {
        let mut inner = self.lock();
        let inner = &mut *inner;
        let feed = inner.feeds.get_mut(&node_id).filter(|feed| feed.id == id)?;
        let pending = std::mem::take(&mut feed.pending);
        let update = if pending.complete {
            let records = inner.catalogue.records(node_id);
            Some(Update {
                complete: true,
                version: inner.handed_out,
                changes: records.into_iter().map(Changed::Put).collect(),
            })
        } else if pending.changes.is_empty() {
            None
        } else {
            let changes = pending.changes.into_iter();
            Some(Update {
                complete: false,
                version: feed.concerned,
                changes: changes
                    .map(|(key, record)| record.map_or(Changed::Remove(key), Changed::Put))
                    .collect(),
            })
        };
        Some(FeedBatch {
            update,
            confirmed: pending.confirmed,
            rotate_key: pending.rotate_key,
            traffic_poll: pending.traffic_poll,
        })
    }

    /// Records that the node has applied a version. Returns false if a newer feed has replaced this
    /// one.
    pub(super) fn applied(&self, node_id: NodeId, id: u64, version: Version) -> bool {
        let mut inner = self.lock();
        // A node can't have applied what it was not sent.
        let version = version.min(inner.handed_out);
        let Some(feed) = inner.feeds.get_mut(&node_id).filter(|feed| feed.id == id) else {
            return false;
        };
        // Signalling progress triggers work for all nodes, so a repeated version must not count as
        // progress.
        if version > feed.applied {
            feed.applied = version;
            // Drop the open requests that an earlier feed reported. If any were left, the new feed
            // would have reported them before it acknowledged its first version.
            if inner.draining.get(&node_id).is_some_and(|(feed_id, _)| *feed_id != id) {
                inner.draining.remove(&node_id);
            }
            drop(inner);
            self.progressed();
        }
        true
    }

    /// Stores a node's report about its proxy, if the node was told to run a proxy.
    pub(super) fn reported(&self, node_id: NodeId, id: u64, report: ProxyReport) {
        if !self.lock().catalogue.has_proxy(node_id) {
            return;
        }
        let state = self.store.view();
        let report = proxy_report(&state, report);
        if let Some(feed) = self.lock().feeds.get_mut(&node_id).filter(|feed| feed.id == id) {
            let last = feed.traffic.take();
            if let Some(last) = &last {
                self.inbox.add_failures(last.failures_until(&report));
            }
            let had_paths = last.as_ref().is_some_and(|last| !last.failing_paths().is_empty());
            if had_paths || !report.failing_paths.is_empty() {
                self.inbox.has_failures.notify_one();
            }
            let exists = |id| state.task(id).is_some();
            feed.traffic = Some(NodeTraffic::after(last, report, exists, Instant::now()));
        }
    }

    pub(super) fn traffic_poll(&self, traffic_poll: &Arc<TrafficPoll>) {
        let Inner { feeds, catalogue, .. } = &mut *self.lock();
        for (_, feed) in feeds.iter_mut().filter(|(node_id, _)| catalogue.has_proxy(**node_id)) {
            feed.pending.traffic_poll = Some(Arc::clone(traffic_poll));
            feed.wake.notify_one();
        }
    }

    /// Stores a node's poll response, if the node was told to run a proxy.
    pub(super) fn polled(&self, node_id: NodeId, answer: Option<TrafficPollAnswer>) {
        if self.lock().catalogue.has_proxy(node_id) {
            let state = self.store.view();
            self.inbox
                .add_answer(node_id, answer.map(|answer| traffic_poll_answer(&state, answer)));
        }
    }

    /// Records the tasks to which a node's proxy still has open requests, if the node was told to
    /// run a proxy.
    pub(super) fn drains(&self, node_id: NodeId, id: u64, tasks: BTreeSet<TaskId>) {
        let mut tasks = draining(&self.store.view(), tasks);
        let mut inner = self.lock();
        if !inner.catalogue.has_proxy(node_id) {
            tasks.clear();
        }
        if inner.feeds.get(&node_id).is_some_and(|feed| feed.id == id) {
            inner.draining.insert(node_id, (id, tasks));
        }
    }

    /// The tasks that are out of rotation but still have open requests from a proxy. Call
    /// [`Self::confirmed`] first: the result then covers all tasks that have left rotation up to
    /// that version.
    pub(crate) fn draining(&self) -> BTreeSet<TaskId> {
        let state = self.store.view();
        let is_up = |id: &NodeId| state.node(*id).is_some_and(|node| !node.is_down());
        let reports = &mut self.lock().draining;
        reports.retain(|id, (_, tasks)| !tasks.is_empty() && state.node(*id).is_some());
        reports
            .iter()
            .filter(|(id, _)| is_up(id))
            .flat_map(|(_, (_, tasks))| tasks)
            .copied()
            .collect()
    }

    /// Records which peers do not respond to a node's probes.
    pub(super) fn suspected(&self, node_id: NodeId, id: u64, peers: BTreeSet<NodeId>) {
        let peers = suspects(&self.store.view(), node_id, peers);
        if let Some(feed) = self.lock().feeds.get_mut(&node_id).filter(|feed| feed.id == id) {
            feed.suspects = peers;
            self.has_suspects.notify_one();
        }
    }

    pub(super) fn suspects(&self) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        self.lock().feeds.iter().map(|(node_id, feed)| (*node_id, feed.suspects.clone())).collect()
    }

    pub(super) fn failing_paths(&self) -> Vec<FailingPaths> {
        let inner = self.lock();
        let feeds = inner.feeds.iter().filter(|(node_id, _)| inner.catalogue.has_proxy(**node_id));
        feeds.filter_map(|(_, feed)| Some(feed.traffic.as_ref()?.failing_paths().clone())).collect()
    }

    pub(super) fn traffic(&self) -> Traffic {
        let inner = self.lock();
        let feeds = inner.feeds.iter().filter(|(node_id, _)| inner.catalogue.has_proxy(**node_id));
        let nodes = feeds.filter_map(|(node_id, feed)| Some((*node_id, feed.traffic.as_ref()?)));
        Traffic::of(nodes, Instant::now())
    }

    /// Subscribes to the events that may advance the confirmed version.
    pub(crate) fn progress(&self) -> watch::Receiver<u64> {
        self.progress.subscribe()
    }

    /// Pauses after a scan of all feeds. Every acknowledgement from a node triggers such a scan, so
    /// in a large cluster many acknowledgements must be batched into one scan.
    pub(crate) async fn pace(&self) {
        let millis = self.store.view().nodes_len() / NODES_PER_MILLISECOND;
        if millis > 0 {
            tokio::time::sleep(Duration::from_millis(millis as u64)).await;
        }
    }

    /// The newest version that every node with a live lease has applied.
    pub(crate) fn confirmed(&self) -> Version {
        let state = self.store.view();
        let live = self.leases.live(&state);
        let inner = self.lock();
        let in_force =
            |feed: Option<&Feed>| feed.map_or(Version(0), |feed| feed.in_force(inner.handed_out));
        let versions = inner.counted(&state, &live).map(|(_, feed)| in_force(feed));
        versions.min().unwrap_or(inner.handed_out).min(inner.handed_out)
    }

    /// The nodes with a live lease that have not applied `version`.
    pub(crate) fn missing(&self, version: Version) -> BTreeSet<NodeId> {
        let state = self.store.view();
        let live = self.leases.live(&state);
        let inner = self.lock();
        let counted = inner.counted(&state, &live);
        counted
            .filter(|(_, feed)| feed.is_none_or(|feed| feed.in_force(inner.handed_out) < version))
            .map(|(node_id, _)| node_id)
            .collect()
    }

    /// The nodes with a live lease that still have not applied a version that they were missing at
    /// a call some seconds ago.
    pub(super) fn stale(&self) -> BTreeSet<NodeId> {
        let state = self.store.view();
        let live = self.leases.live(&state);
        let inner = self.lock();
        let newest = inner.handed_out;
        let applied = inner
            .counted(&state, &live)
            .map(|(id, feed)| (id, feed.map_or(Version(0), |feed| feed.in_force(newest))));
        self.lags.lock().observe(applied, newest, Instant::now())
    }

    pub(super) async fn wait_confirmed(
        &self,
        version: Version,
        deadline: Instant,
    ) -> Result<(), NotConfirmed> {
        let mut progress = self.progress();
        loop {
            progress.borrow_and_update();
            if self.confirmed() >= version {
                return Ok(());
            }
            let nodes = || self.missing(version);
            tokio::select! {
                changed = progress.changed() => if changed.is_err() {
                    return Err(NotConfirmed { version, nodes: nodes() });
                },
                () = tokio::time::sleep(LEASES_PERIOD) => {}
                () = tokio::time::sleep_until(deadline) => {
                    return Err(NotConfirmed { version, nodes: nodes() });
                }
                () = self.cancel.cancelled() => {
                    return Err(NotConfirmed { version, nodes: BTreeSet::new() });
                }
            }
        }
    }

    /// Notifies each node, once per update, when all nodes have that version.
    async fn emit_confirmed(&self) {
        let mut progress = self.progress();
        loop {
            progress.borrow_and_update();
            let has_unannounced =
                self.lock().feeds.values().any(|feed| feed.announced < feed.concerned);
            if has_unannounced {
                let confirmed = self.confirmed();
                for feed in self.lock().feeds.values_mut() {
                    if feed.announced < feed.concerned && feed.concerned <= confirmed {
                        feed.announced = confirmed;
                        feed.pending.confirmed = Some(confirmed);
                        feed.wake.notify_one();
                    }
                }
            }
            self.pace().await;
            tokio::select! {
                changed = progress.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(LEASES_PERIOD * self.store.view().slowdown()), if has_unannounced => {}
            }
        }
    }

    /// Every node's report.
    pub(super) fn nodes(&self, state: &State) -> Vec<NodeNetworkView> {
        let inner = self.lock();
        let one = |node: &Arc<shoal_model::Node>| NodeNetworkView {
            node_id: node.id,
            name: node.display_name(),
            mesh: node.mesh,
            wireguard: node
                .description
                .as_ref()
                .and_then(|description| description.wireguard.clone()),
            applied: inner.feeds.get(&node.id).map(|feed| feed.in_force(inner.handed_out)),
            wanted: inner.handed_out,
        };
        state.nodes().map(one).collect()
    }

    /// The version up to which every change has been distributed to the feeds.
    #[cfg(test)]
    pub(super) fn handed_out(&self) -> Version {
        self.lock().handed_out
    }

    #[cfg(test)]
    pub(super) fn is_open(&self, node_id: NodeId, id: u64) -> bool {
        let inner = self.lock();
        inner.feeds.get(&node_id).is_some_and(|feed| feed.id == id)
    }

    #[cfg(test)]
    pub(super) fn check_catalogue(&self, state: &State) {
        assert_eq!(self.lock().catalogue, Catalogue::of(state));
    }

    /// Periodically tells each node to rotate its WireGuard key, as configured in the cluster
    /// settings.
    pub(crate) async fn rotate_on_schedule(&self, clock: &dyn WallClock) {
        let mut ticks = tokio::time::interval(SCHEDULE_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut schedule = Schedule::default();
        loop {
            ticks.tick().await;
            let state = self.store.view();
            let Some(cluster) = state.cluster() else {
                continue;
            };
            let period = Duration::from_secs(cluster.spec.key_rotation_s);
            let nodes = state.nodes().map(|node| node.id);
            for node_id in schedule.due(clock.now(), period, nodes) {
                if !self.rotate_keys(Some(node_id)).is_empty() {
                    info!(%node_id, "node is rotating its WireGuard key");
                }
            }
        }
    }

    pub(super) fn rotate_keys(&self, node_id: Option<NodeId>) -> BTreeSet<NodeId> {
        let mut notified = BTreeSet::new();
        for (id, feed) in &mut self.lock().feeds {
            if node_id.is_none_or(|wanted| wanted == *id) {
                feed.pending.rotate_key = true;
                feed.wake.notify_one();
                notified.insert(*id);
            }
        }
        notified
    }
}
