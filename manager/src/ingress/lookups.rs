//! Resolves the routes' host names, and probes the addresses at which no node seems to be serving.
//!
//! The results are in [`Context::lookups`], and `shoal_rules::ingress::dns_lookups` evaluates them.
//! No record is ever changed because of them.

use crate::context::Context;
use crate::dns_providers::addresses_in_dns;
use crate::poller::{self, Pause, Poller};
use crate::runner;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, future, stream};
use shoal_model::route::reachability::ConnectToIngress;
use shoal_rules::ingress::dns_lookups::{self, Lookups};
use shoal_transport::query::Nodes;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const PERIOD: Duration = Duration::from_secs(5);
/// How often the names are looked up while no name is new, and none resolves to a suspect address.
const QUIET_PERIOD: Duration = Duration::from_secs(30);
/// How long a user's request waits for the resolver.
const REQUEST_WAIT_MAX: Duration = Duration::from_millis(500);
/// The most names that are looked up at a time.
const LOOKUPS_AT_ONCE_MAX: usize = 8;

/// Runs the lookups and probes whenever this manager is the leader, until the manager stops.
pub(crate) async fn run(context: Context, nodes: Nodes) {
    let lead = |term: Context| {
        let nodes = nodes.clone();
        async move {
            // The lookups of names and the probes of addresses run concurrently, so that a silent
            // resolver does not hold up the probes.
            let names =
                NamePoller { context: &term, asked: BTreeSet::new(), asked_at: Instant::now() };
            let addresses = AddressPoller { context: &term, nodes: &nodes, is_first: true };
            let work = future::join(
                poller::poll(&term.store, names),
                poller::poll(&term.store, addresses),
            );
            term.cancel.run_until_cancelled(work).await;
            term.lookups.send_replace(Arc::default());
        }
        .boxed()
    };
    runner::while_leading(&context, lead).await;
}

/// Returns fresh lookup results for a user who may just have changed a record. If the resolver is
/// slow, returns those of the last round.
pub(crate) async fn fresh(context: &Context) -> Arc<Lookups> {
    let is_slow = context.lookups.borrow().is_slow;
    if context.nodes.is_some() && !is_slow {
        let round = look_up_all(context, dns_lookups::names(&context.store.view()));
        if timeout(REQUEST_WAIT_MAX, round).await.is_err() {
            edit(context, |found| found.is_slow = true);
        }
    }
    Arc::clone(&context.lookups.borrow())
}

struct NamePoller<'a> {
    context: &'a Context,
    asked: BTreeSet<String>,
    asked_at: Instant,
}

impl Poller for NamePoller<'_> {
    fn round(&mut self, _: bool) -> BoxFuture<'_, Pause> {
        let context = self.context;
        Box::pin(async move {
            let names = dns_lookups::names(&context.store.view());
            let has_suspects = !context.lookups.borrow().is_open.is_empty();
            if names != self.asked || has_suspects || self.asked_at.elapsed() >= QUIET_PERIOD {
                self.asked.clone_from(&names);
                self.asked_at = Instant::now();
                look_up_all(context, names).await;
                edit(context, |found| found.is_slow = self.asked_at.elapsed() > REQUEST_WAIT_MAX);
            }
            Pause::Beat(PERIOD)
        })
    }
}

async fn look_up_all(context: &Context, names: BTreeSet<String>) {
    edit(context, |found| found.retain(&names));
    let mut answers = stream::iter(names).map(look_up).buffer_unordered(LOOKUPS_AT_ONCE_MAX);
    while let Some((name, addresses)) = answers.next().await {
        edit(context, |found| found.note(&name, addresses));
    }
}

async fn look_up(name: String) -> (String, BTreeSet<IpAddr>) {
    let addresses = addresses_in_dns(&dns_lookups::question(&name)).await;
    (name, addresses)
}

struct AddressPoller<'a> {
    context: &'a Context,
    nodes: &'a Nodes,
    /// The first round is skipped, because no name has been looked up yet.
    is_first: bool,
}

impl Poller for AddressPoller<'_> {
    fn round(&mut self, _: bool) -> BoxFuture<'_, Pause> {
        let (context, nodes) = (self.context, self.nodes);
        Box::pin(async move {
            if std::mem::take(&mut self.is_first) {
                return Pause::Beat(PERIOD);
            }
            remember(context).await;
            let suspects = dns_lookups::suspects(&context.store.view(), &context.lookups.borrow());
            let mut probes = Vec::new();
            for address in suspects {
                probes.push(probe(nodes, address).boxed());
            }
            let is_open = BTreeMap::from_iter(poller::ask_each(probes).await);
            edit(context, |found| found.is_open = is_open);
            Pause::Beat(PERIOD)
        })
    }
}

async fn remember(context: &Context) {
    let state = context.store.view();
    if dns_lookups::names(&state).is_empty() {
        return;
    }
    let write = dns_lookups::remember(&state, &context.lookups.borrow(), context.clock.now());
    if let Some(write) = write
        && let Err(err) = context.propose(vec![write]).await
    {
        tracing::debug!(?err, "failed to store the nodes' addresses; retrying in the next round");
    }
}

async fn probe(nodes: &Nodes, address: IpAddr) -> (IpAddr, bool) {
    let ports = nodes.ask(None, &ConnectToIngress(address)).await;
    (address, ports.is_ok_and(|ports| ports.contains(&true)))
}

fn edit(context: &Context, change: impl FnOnce(&mut Lookups)) {
    context.lookups.send_modify(|found| change(Arc::make_mut(found)));
}
