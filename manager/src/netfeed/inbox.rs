//! Buffers the proxies' reports about failing requests on the leader, until `loops::analysis`
//! consumes them.

use parking_lot::Mutex;
use shoal_model::NodeId;
use shoal_model::route::RouteKey;
use shoal_model::route::traffic_poll::{Counts, TrafficPollAnswer};
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// The maximum number of queued poll responses per node. A well-behaved node sends one response per
/// poll.
const ANSWERS_PER_NODE_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct News {
    /// The poll responses by node. `None` means that the node's proxy is not running.
    pub(crate) answers: Vec<(NodeId, Option<TrafficPollAnswer>)>,
    /// The latest request counts of the routes that have had failed requests.
    pub(crate) failures: BTreeMap<RouteKey, Counts>,
}

#[derive(Debug, Default)]
pub(super) struct Inbox {
    news: Mutex<News>,
    pub(super) has_failures: Notify,
}

impl Inbox {
    pub(super) fn add_answer(&self, node_id: NodeId, answer: Option<TrafficPollAnswer>) {
        let answers = &mut self.news.lock().answers;
        if answers.iter().filter(|(id, _)| *id == node_id).count() < ANSWERS_PER_NODE_MAX {
            answers.push((node_id, answer));
        }
    }

    pub(super) fn add_failures(&self, routes: Vec<(RouteKey, Counts)>) {
        for (key, counts) in routes {
            let mut news = self.news.lock();
            let sum = news.failures.entry(key).or_default();
            *sum = sum.plus(counts);
            self.has_failures.notify_one();
        }
    }

    pub(super) fn take(&self) -> News {
        std::mem::take(&mut self.news.lock())
    }
}
