//! Asks the ingress nodes whether requests reach their tasks, and has another node connect to each
//! node's ports.
//!
//! The results are in [`Context::ingress`], from where the conditions and `in_service` read them.
//! They are kept only in the leader's memory.

use crate::context::Context;
use crate::netfeed::is_ingress_node;
use crate::poller::{self, Pause, Poller};
use crate::runner;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::route::reachability::{CheckIngress, ConnectToIngress, IngressCheck};
use shoal_model::rpc::query::NodeQuery as _;
use shoal_model::{NodeId, NodeState};
use shoal_rules::conditions::is_reported_closed;
use shoal_rules::ingress::dns_records;
use shoal_rules::ingress::ports::{IngressFindings, NodeWatch};
use shoal_store::State;
use shoal_transport::query::Nodes;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const PERIOD: Duration = Duration::from_secs(5);

/// The results for one ingress node: its own check, whether another node could connect to its
/// ports, and which of its confirmed addresses respond.
type Answers = (IngressCheck, Option<[bool; 2]>, BTreeMap<IpAddr, bool>);

/// Runs the checks whenever this manager is the leader, until the manager stops.
pub(crate) async fn run(context: Context, nodes: Nodes) {
    let lead = |term: Context| {
        let nodes = nodes.clone();
        async move {
            let watches = inherited(&term.store.view());
            let poller =
                IngressPoller { context: &term, nodes: &nodes, started: Instant::now(), watches };
            term.cancel.run_until_cancelled(poller::poll(&term.store, poller)).await;
            term.ingress.send_replace(IngressFindings::new());
        }
        .boxed()
    };
    runner::while_leading(&context, lead).await;
}

struct IngressPoller<'a> {
    context: &'a Context,
    nodes: &'a Nodes,
    started: Instant,
    watches: BTreeMap<NodeId, NodeWatch>,
}

impl Poller for IngressPoller<'_> {
    /// Runs one round of checks. The previous findings are kept for a node that does not respond.
    fn round(&mut self, _: bool) -> BoxFuture<'_, Pause> {
        Box::pin(async move {
            let (state, nodes, began) = (self.context.store.view(), self.nodes, Instant::now());
            let wanted = ingress_nodes(&state);
            // Keep the findings about a node's ports across its reboot.
            self.watches.retain(|id, _| wanted.contains(id));
            let mut asked = Vec::new();
            for &id in &wanted {
                asked.push(ask(nodes, &state, id).map(move |answers| (id, answers)).boxed());
            }
            let answered = poller::ask_each(asked).await;
            self.context.ingress.send_modify(|findings| {
                findings.retain(|id, _| {
                    wanted.contains(id) && state.node(*id).is_some_and(|node| !node.is_down())
                });
                for (id, answers) in answered {
                    let Some((check, reached, addresses)) = answers else { continue };
                    let watch = self.watches.entry(id).or_default();
                    let mut found = watch.observe(check, reached, self.started.elapsed());
                    found.outages.retain(|outage| state.service(outage.service_id).is_some());
                    found.addresses = addresses;
                    findings.insert(id, found);
                }
            });
            Pause::Fixed(PERIOD.saturating_sub(began.elapsed()))
        })
    }
}

/// The nodes that should run a proxy.
fn ingress_nodes(state: &State) -> Vec<NodeId> {
    if state.routes().next().is_none() {
        return Vec::new();
    }
    state.nodes().filter(|node| is_ingress_node(node)).map(|node| node.id).collect()
}

fn inherited(state: &State) -> BTreeMap<NodeId, NodeWatch> {
    let nodes = ingress_nodes(state).into_iter().filter_map(|id| state.node(id));
    nodes.map(|node| (node.id, NodeWatch::inherited(is_reported_closed(state, node)))).collect()
}

/// Checks the ports, the proxy and the addresses of one ingress node. It adds a timeout, because a
/// question to the leader's own node has no deadline, and a hung proxy must not hold up the checks
/// of the other nodes.
async fn ask(nodes: &Nodes, state: &State, id: NodeId) -> Option<Answers> {
    let reached = match witness(state, nodes.own_id, id) {
        Some((witness, address)) => nodes.ask(Some(witness), &ConnectToIngress(address)).await.ok(),
        None => None,
    };
    let check = timeout(CheckIngress.deadline() * 3, nodes.ask(Some(id), &CheckIngress)).await;
    let check = check.ok()?.ok()?;
    Some((check, reached, try_addresses(nodes, state, id).await))
}

/// Probes the addresses that DNS records may point to. If the leader can't reach an address, the
/// address's own node probes it too, because a firewall may block only the leader.
async fn try_addresses(nodes: &Nodes, state: &State, id: NodeId) -> BTreeMap<IpAddr, bool> {
    let ingress_nodes = state.ingress_nodes().filter(|_| dns_records::settings(state).is_some());
    let addresses =
        ingress_nodes.map(|ingress_nodes| Vec::from_iter(ingress_nodes.addresses_of(id)));
    let mut tried = BTreeMap::new();
    for address in addresses.unwrap_or_default() {
        let question = ConnectToIngress(address);
        let mut ports = nodes.ask(None, &question).await;
        if ports == Ok([false; 2]) && nodes.own_id != Some(id) {
            ports = nodes.ask(Some(id), &question).await;
        }
        tried.extend(ports.ok().map(|ports| (address, ports.contains(&true))));
    }
    tried
}

/// Returns the node that probes the ports of node `id`, and the address to probe. The leader is
/// preferred, then a manager, then a worker.
fn witness(state: &State, leader: Option<NodeId>, id: NodeId) -> Option<(NodeId, IpAddr)> {
    let address = state.ready_node(id)?.description.as_ref()?.control_addr?.ip();
    let other = || {
        let others =
            state.nodes().filter(|node| node.id != id && node.status.state == NodeState::Ready);
        others.min_by_key(|node| node.manager.is_none()).map(|node| node.id)
    };
    Some((leader.filter(|leader| *leader != id).or_else(other)?, address))
}
