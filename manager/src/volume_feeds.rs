//! The open volume streams, one per node, and the latest reports from each.

use parking_lot::{Mutex, MutexGuard};
use shoal_model::volume::found::FoundData;
use shoal_model::volume::status::StandbyCopy;
use shoal_model::{NodeId, Opaque, Volume};
use shoal_rules::cluster::claims::NodeReports;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The feeds of this manager, while it leads. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct VolumeFeeds(Opaque<Shared>);

#[derive(Debug, Default)]
struct Shared {
    term: Mutex<Option<Term>>,
    /// Wakes the volume loop when reports have changed.
    wakeup: Arc<Notify>,
}

#[derive(Debug)]
struct Term {
    cancel: CancellationToken,
    feeds: BTreeMap<NodeId, (Arc<Feed>, Arc<NodeReports>)>,
    /// The nodes whose reports the volume loop has not consumed yet.
    news: BTreeSet<NodeId>,
    /// The data that nodes have found on their disks, buffered until the volume loop consumes it.
    found: BTreeMap<NodeId, Vec<FoundData>>,
}

/// One node's volume stream.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) node_id: NodeId,
    /// Notified when the volume instructions for the node may have changed.
    pub(crate) wake: Notify,
    pub(crate) cancel: CancellationToken,
}

impl VolumeFeeds {
    fn term(&self) -> MutexGuard<'_, Option<Term>> {
        self.0.term.lock()
    }

    /// Starts a leadership term that lasts until `cancel` fires, which closes all streams. `None`
    /// means that this manager is no longer the leader.
    pub(crate) fn set_term(&self, cancel: Option<CancellationToken>) {
        *self.term() = cancel.map(|cancel| Term {
            cancel,
            feeds: BTreeMap::new(),
            news: BTreeSet::new(),
            found: BTreeMap::new(),
        });
    }

    /// Opens a feed, and closes the node's earlier feed. Returns `None` if this manager is not the
    /// leader.
    pub(crate) fn open(&self, node_id: NodeId) -> Option<Arc<Feed>> {
        let mut guard = self.term();
        let term = guard.as_mut()?;
        let feed =
            Arc::new(Feed { node_id, wake: Notify::new(), cancel: term.cancel.child_token() });
        if let Some((earlier, _)) = term.feeds.insert(node_id, (Arc::clone(&feed), Arc::default()))
        {
            earlier.cancel.cancel();
            term.news.insert(node_id);
            self.0.wakeup.notify_one();
        }
        Some(feed)
    }

    /// Replaces the reports of the feed's node, unless the node has a newer feed. `None` closes the
    /// feed: a node's reports are valid only while it is connected and can still correct them.
    pub(crate) fn report(&self, feed: &Arc<Feed>, reports: Option<Arc<NodeReports>>) {
        let mut guard = self.term();
        let Some(term) = guard.as_mut() else { return };
        if term.feeds.get(&feed.node_id).is_some_and(|(open, _)| Arc::ptr_eq(open, feed)) {
            match reports {
                Some(reports) => term.feeds.insert(feed.node_id, (Arc::clone(feed), reports)),
                None => term.feeds.remove(&feed.node_id),
            };
            term.news.insert(feed.node_id);
            self.0.wakeup.notify_one();
        }
    }

    /// Passes on what the feed's node has found on its disk, unless that node has a newer feed.
    pub(crate) fn report_found(&self, feed: &Arc<Feed>, found: Vec<FoundData>) {
        let mut guard = self.term();
        let Some(term) = guard.as_mut() else { return };
        if term.feeds.get(&feed.node_id).is_some_and(|(open, _)| Arc::ptr_eq(open, feed)) {
            term.found.insert(feed.node_id, found);
            self.0.wakeup.notify_one();
        }
    }

    /// What nodes have found on their disks since the last call.
    pub(crate) fn take_found(&self) -> BTreeMap<NodeId, Vec<FoundData>> {
        self.term().as_mut().map(|term| std::mem::take(&mut term.found)).unwrap_or_default()
    }

    /// Wakes the feeds of these nodes, so that their volume instructions are recomputed.
    pub(crate) fn wake(&self, nodes: &BTreeSet<NodeId>) {
        if let Some(term) = &*self.term() {
            nodes
                .iter()
                .filter_map(|id| term.feeds.get(id))
                .for_each(|(feed, _)| feed.wake.notify_one());
        }
    }

    /// Returns when reports have changed since the last call.
    pub(crate) async fn reports_changed(&self) {
        self.0.wakeup.notified().await;
    }

    /// The whole reports of each node whose reports have changed since the last call.
    pub(crate) fn take_news(&self) -> Vec<(NodeId, Arc<NodeReports>)> {
        let mut guard = self.term();
        let Some(term) = guard.as_mut() else { return Vec::new() };
        let news = std::mem::take(&mut term.news).into_iter();
        news.map(|id| (id, term.feeds.get(&id).map(|it| Arc::clone(&it.1)).unwrap_or_default()))
            .collect()
    }

    /// Whether the standby has reported to this leader, and has the snapshots of the stored `copy`.
    pub(crate) fn confirms(&self, volume: &Volume, copy: &StandbyCopy) -> bool {
        let guard = self.term();
        let report =
            guard.as_ref().and_then(|term| term.feeds.get(&copy.node_id)?.1.get(&volume.id));
        let reported = report.and_then(|report| report.copy.as_ref());
        reported.is_some_and(|reported| reported.snapshots == copy.snapshots)
    }

    /// Whether the primary node says that it does not have the volume's data.
    pub(crate) fn is_missing(&self, volume: &Volume) -> bool {
        let guard = self.term();
        let report =
            guard.as_ref().and_then(|term| term.feeds.get(&volume.node_id)?.1.get(&volume.id));
        report.is_some_and(|report| report.epoch == volume.epoch && report.held.is_none())
    }
}
