//! Stores which nodes other nodes can't reach through the mesh, so that the scheduler and the
//! orchestrator can avoid them. The decision is [`unreachable()`].

use crate::netfeed::NetFeeds;
use crate::runner::Reconciler;
use shoal_model::cluster::level;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Node, NodeId};
use shoal_rules::cluster::reachability::unreachable;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node is marked after this time, which is less than the default monitor window of an update.
const MARK_AFTER: Duration = Duration::from_secs(2);

/// A mark is cleared only after this time, because nodes need time to report to a new leader, or
/// over a new feed.
const CLEAR_AFTER: Duration = Duration::from_secs(5);

/// How often the reports are read while any node is suspected or marked.
const PERIOD: Duration = Duration::from_millis(500);

/// The leader's loop that sets [`Node::is_unreachable`].
#[derive(Debug)]
pub(super) struct ReachabilityLoop {
    netfeeds: NetFeeds,
    /// For each node whose mark contradicts the reports, when the contradiction began, by the
    /// loop's own clock.
    differs_since: BTreeMap<NodeId, Duration>,
}

impl ReachabilityLoop {
    pub(super) const fn new(netfeeds: NetFeeds) -> Self {
        Self { netfeeds, differs_since: BTreeMap::new() }
    }
}

impl Reconciler for ReachabilityLoop {
    const NAME: &'static str = "reachability";

    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        self.netfeeds.suspects_reported()
    }

    fn ignores(&self, _: &Change, _: &State) -> bool {
        true
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        if state.feature_level() < level::V0_4 {
            return pass;
        }
        let suspects = self.netfeeds.suspects();
        let blamed = unreachable(state, &suspects);
        let earlier = std::mem::take(&mut self.differs_since);
        for node in state.nodes().filter(|node| node.is_unreachable != blamed.contains(&node.id)) {
            let since = earlier.get(&node.id).copied().unwrap_or(now.elapsed);
            self.differs_since.insert(node.id, since);
            let wait = if node.is_unreachable { CLEAR_AFTER } else { MARK_AFTER };
            if now.elapsed.saturating_sub(since) >= wait {
                let node = Node { is_unreachable: !node.is_unreachable, ..Node::clone(node) };
                pass.actions.push(StoreAction::Update(Object::Node(Box::new(node))));
            }
        }
        if !self.differs_since.is_empty() || !blamed.is_empty() {
            pass.wake_after(PERIOD);
        }
        pass
    }
}
