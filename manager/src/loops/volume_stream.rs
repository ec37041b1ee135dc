//! Serves [`shoal_model::rpc::Method::VolumeFeed`]. The leader sends a node all its volume
//! instructions whenever one changes, and the node likewise sends all its reports.

use crate::context::Context;
use crate::runner::{self, Reconciler};
use crate::volume_feeds::{Feed, VolumeFeeds};
use crate::write_budget::Lane;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::feed::VolumeReports;
use shoal_model::volume::found::FoundData;
use shoal_model::{NodeId, Volume};
use shoal_rules::cluster::claims::{NodeReports, found_data, volume_reports};
use shoal_rules::data::volumes::markers::take_report;
use shoal_rules::data::volumes::orders::{orders, parties};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use shoal_transport::{RpcReceiver, RpcSender, RpcStream, StreamError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The minimum time between two lists of instructions. The first change after a pause is sent
/// immediately.
const ORDERS_PERIOD: Duration = Duration::from_millis(20);

/// How often reports that exceed their node's write budget are tried again.
const BUDGET_PERIOD: Duration = Duration::from_millis(100);

/// Lets nodes open their feeds, and wakes the feeds that each change affects, until this manager
/// loses the leadership.
pub(crate) async fn run(context: Context) {
    let feeds = context.volume_feeds.clone();
    feeds.set_term(Some(context.cancel.clone()));
    let waker =
        FeedWaker { feeds: feeds.clone(), nodes: BTreeSet::new(), affects_repositories: false };
    runner::run(context, waker).await;
    feeds.set_term(None);
}

/// The loop that wakes the feeds of the nodes whose instructions may have changed. It writes
/// nothing.
struct FeedWaker {
    feeds: VolumeFeeds,
    /// The nodes to wake in the next pass.
    nodes: BTreeSet<NodeId>,
    /// Whether a change may affect every volume that has a backup or an operation in progress.
    affects_repositories: bool,
}

impl Reconciler for FeedWaker {
    const NAME: &'static str = "volume feeds";

    fn reset(&mut self, state: &State) {
        self.nodes = state.nodes().map(|node| node.id).collect();
    }

    fn note(&mut self, change: &Change, state: &State) {
        let Change { before, after, .. } = change;
        let wanted_backup =
            |entity: &Option<Entity>| entity.as_ref()?.as_volume()?.status.backups.wanted;
        let reachability = |entity: &Option<Entity>| {
            let node = entity.as_ref()?.as_node()?;
            Some((node.is_down(), node.description.as_ref()?.bulk_addr))
        };
        match change.newest() {
            Some(Entity::Volume(_)) => {
                let versions = before.iter().chain(after).filter_map(Entity::as_volume);
                self.nodes.extend(versions.flat_map(|volume| parties(volume)));
                self.affects_repositories |= wanted_backup(before) != wanted_backup(after);
            }
            Some(Entity::Node(node)) if reachability(before) != reachability(after) => {
                let volumes = state.volumes_concerning(node.id);
                self.nodes.extend(volumes.flat_map(|volume| parties(volume)));
                self.affects_repositories = true;
            }
            Some(Entity::Secret(_)) => self.affects_repositories = true,
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, _: Moment, _: &dyn IdSource) -> Pass {
        if std::mem::take(&mut self.affects_repositories) {
            let is_busy = |volume: &&Arc<Volume>| {
                volume.status.backups.wanted.is_some() || volume.status.operation.is_some()
            };
            self.nodes.extend(state.volumes().filter(is_busy).flat_map(|volume| parties(volume)));
        }
        self.feeds.wake(&std::mem::take(&mut self.nodes));
        Pass::default()
    }
}

/// Serves one node's stream until it ends.
pub(crate) async fn serve(
    context: &Context,
    node_id: NodeId,
    mut stream: RpcStream,
) -> Result<(), StreamError> {
    let refusal = Err(RpcError::new(ErrorCode::NotLeader, "this manager is not the leader"));
    let Some(feed) = context.volume_feeds.open(node_id) else {
        return stream.reply::<()>(&refusal).await;
    };
    // After a reboot, the first instructions let a primary node write again. They must not come
    // from a deposed leader.
    let result = if context.consensus.read_barrier().await.is_ok() {
        let (sender, receiver) = stream.split();
        tokio::select! {
            result = send(context, &feed, sender) => result,
            result = receive(context, &feed, receiver) => result,
            () = feed.cancel.cancelled() => Ok(()),
        }
    } else {
        stream.reply::<()>(&refusal).await
    };
    context.volume_feeds.report(&feed, None);
    result
}

async fn send(context: &Context, feed: &Feed, mut sender: RpcSender) -> Result<(), StreamError> {
    let mut sent = None;
    loop {
        let orders = orders(&context.store.view(), feed.node_id);
        if sent.as_ref() != Some(&orders.volumes) {
            sender.send(&orders).await?;
            sent = Some(orders.volumes);
            tokio::time::sleep(ORDERS_PERIOD).await;
        }
        feed.wake.notified().await;
    }
}

/// Keeps reading while a list of reports waits for the node's write budget. A report gives the age
/// of a copy, which would be wrong if the report had waited in a queue.
async fn receive(
    context: &Context,
    feed: &Arc<Feed>,
    mut receiver: RpcReceiver,
) -> Result<(), StreamError> {
    let mut passed = Arc::new(NodeReports::new());
    let mut newest = Arc::clone(&passed);
    let mut unpaid = None;
    loop {
        tokio::select! {
            frame = receiver.recv() => {
                let Some(VolumeReports { reports, found }) = frame? else { return Ok(()) };
                unpaid = found.map(found_data).or(unpaid);
                let now = context.clock.now();
                newest = Arc::new(volume_reports(&context.store.view(), feed.node_id, reports, now));
            }
            () = tokio::time::sleep(BUDGET_PERIOD), if newest != passed || unpaid.is_some() => {}
        }
        if let Some(found) = unpaid.take_if(|found| is_found_paid(context, feed.node_id, found)) {
            context.volume_feeds.report_found(feed, found);
        }
        if newest != passed && is_paid(context, feed.node_id, &passed, &newest) {
            passed = Arc::clone(&newest);
            context.volume_feeds.report(feed, Some(Arc::clone(&passed)));
        }
    }
}

/// Charges the node's write budget for each volume with a changed report, because each may be
/// written in full.
fn is_paid(context: &Context, node_id: NodeId, before: &NodeReports, after: &NodeReports) -> bool {
    let state = context.store.view();
    let news = after.iter().filter(|(id, report)| before.get(*id) != Some(*report));
    let volumes: Vec<&Volume> =
        news.filter_map(|(id, _)| state.volume(*id).map(|volume| &**volume)).collect();
    context.budgets.admit(node_id, Lane::Volumes, &volumes).is_ok()
}

/// Charges the node's write budget for its whole record, if the data that it has found changes that
/// record.
fn is_found_paid(context: &Context, node_id: NodeId, found: &[FoundData]) -> bool {
    let state = context.store.view();
    let Some(node) = state.node(node_id) else { return true };
    let actions = take_report(&state, node, found, &mut BTreeSet::new());
    actions.is_empty() || context.budgets.admit(node_id, Lane::Volumes, &actions).is_ok()
}
