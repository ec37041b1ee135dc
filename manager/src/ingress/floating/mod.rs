//! The leader's loop for floating IPs. `shoal_rules::ingress::floating` makes its decisions.
//!
//! While any floating IP exists, each ingress node gets its instructions once a second, and
//! immediately when they change. The leader confirms its leadership before each message, so an
//! owner can treat any message as a confirmation. A new owner is stored before any node or provider
//! is told. `provider` makes the calls to Hetzner and to hooks.

mod provider;

pub(crate) use provider::check_mover;

use crate::context::Context;
use crate::runner::{self, Jobs, Reconciler};
use futures_util::FutureExt as _;
use provider::{Assignment, CallError, Outcome};
use shoal_backoff::Backoff;
use shoal_model::NodeId;
use shoal_model::ingress::Entrance;
use shoal_model::ingress::floating_ip::{
    AddressOrder, FloatingAddress, FloatingOrders, FloatingReport, HoldAddresses, Mover,
    ORDER_PERIOD, Role,
};
use shoal_model::primitives::quote::Quote;
use shoal_model::store::command::ObjectKey;
use shoal_rules::ingress::floating::{self, Answer, Knowledge};
use shoal_rules::{IdSource, Moment, Pass, ingress};
use shoal_store::{Change, State};
use shoal_transport::query::Nodes;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// A node that has failed to take an address is not chosen again for this long.
const SHUN_FOR: Duration = Duration::from_secs(30);
/// The shortest pause after a failed call of a provider. It is also the least time between any two
/// calls for an address.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How often Hetzner is queried to check that an address is still assigned to the right server.
const RECHECK_PERIOD: Duration = Duration::from_secs(60);

type Orders = BTreeMap<IpAddr, AddressOrder>;

/// Runs the loop whenever this manager leads, until it stops.
pub(crate) async fn run(context: Context, nodes: Nodes) {
    let lead = |term: Context| {
        let floating = FloatingLoop {
            context: term.clone(),
            nodes: nodes.clone(),
            contacts: BTreeMap::new(),
            asking: Jobs::default(),
            calls: BTreeMap::new(),
            calling: Jobs::default(),
            shunned: BTreeMap::new(),
        };
        runner::run(term, floating).boxed()
    };
    runner::while_leading(&context, lead).await;
}

struct FloatingLoop {
    context: Context,
    nodes: Nodes,
    contacts: BTreeMap<NodeId, Contact>,
    /// A job returns `None` if the node did not respond.
    asking: Jobs<NodeId, Option<FloatingReport>>,
    calls: BTreeMap<IpAddr, Call>,
    calling: Jobs<IpAddr, Outcome>,
    /// Until when a node is not chosen for an address.
    shunned: BTreeMap<(IpAddr, NodeId), Instant>,
}

/// The state of the communication with one node.
struct Contact {
    /// The last instructions that were sent.
    sent: Orders,
    repeat_at: Instant,
    answers: BTreeMap<IpAddr, Answer>,
}

/// The state of the calls to the provider for one floating IP.
struct Call {
    /// The node and the provider settings of the last call.
    target: (NodeId, Mover),
    outcome: Option<Result<(), Quote>>,
    /// The nodes for which Hetzner had no server when it last listed them.
    serverless: BTreeSet<NodeId>,
    failures: u32,
    /// No call is made before this time, whatever its target.
    paused_until: Instant,
    /// When to repeat the last call.
    repeat_at: Option<Instant>,
}

impl Call {
    fn is_for(&self, floating: &FloatingAddress) -> bool {
        floating.holder == Some(self.target.0) && floating.mover == self.target.1
    }
}

impl Reconciler for FloatingLoop {
    const NAME: &'static str = "floating addresses";

    async fn wakeup(&mut self) {
        tokio::select! {
            (node_id, report) = self.asking.next_ended() => self.hear(node_id, report),
            (address, outcome) = self.calling.next_ended() => self.conclude(address, outcome),
        }
    }

    fn ignores(&self, change: &Change, _: &State) -> bool {
        let watches_nodes = !self.contacts.is_empty();
        !(change.key == ObjectKey::Entrance
            || (watches_nodes && matches!(change.key, ObjectKey::Node(_))))
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        let stored = ingress::current(state);
        self.shunned.retain(|_, until| Instant::now() < *until);
        let mut changed = stored.clone();
        let mut handed_over = BTreeSet::new();
        for (address, floating) in &stored.floating {
            let known = self.knowledge(*address, floating);
            let step = floating::step(state, &changed, floating, &known, now.wall);
            handed_over.extend(step.hands_over.then_some(*address));
            match step.next {
                Some(next) => changed.floating.insert(*address, next),
                None => changed.floating.remove(address),
            };
        }
        let mut pass = Pass::default();
        // Instructions are derived only from stored state. The write triggers the next pass.
        if changed != stored {
            pass.actions.extend(ingress::write(state, changed));
            return pass;
        }
        self.give_orders(state, &stored, &handed_over, &mut pass);
        self.call_providers(state, &stored);
        if !stored.floating.is_empty() {
            pass.wake_after(ORDER_PERIOD);
        }
        pass
    }
}

impl FloatingLoop {
    fn knowledge(&self, address: IpAddr, floating: &FloatingAddress) -> Knowledge {
        let answers = self
            .contacts
            .iter()
            .filter_map(|(id, contact)| Some((*id, contact.answers.get(&address)?.clone())));
        let shunned = self.shunned.keys().filter(|(at, _)| *at == address).map(|(_, id)| *id);
        let call = self.calls.get(&address).filter(|call| call.is_for(floating));
        let same_mover = self.calls.get(&address).filter(|call| call.target.1 == floating.mover);
        let mut known = Knowledge {
            answers: answers.collect(),
            shunned: shunned.collect(),
            leader: self.nodes.own_id,
            assignment: call.and_then(|call| call.outcome.clone()),
        };
        for node_id in same_mover.iter().flat_map(|call| &call.serverless) {
            known.note_no_server(floating, *node_id);
        }
        known
    }

    fn give_orders(
        &mut self,
        state: &State,
        ingress_nodes: &Entrance,
        handed_over: &BTreeSet<IpAddr>,
        pass: &mut Pass,
    ) {
        let now = Instant::now();
        let concerned = floating::concerned(state, ingress_nodes);
        self.contacts.retain(|id, _| concerned.contains(id) || self.asking.contains(*id));
        for node_id in concerned {
            let order = |(address, floating): (&IpAddr, &FloatingAddress)| {
                let role = floating::role(floating, handed_over.contains(address), node_id);
                (*address, AddressOrder { place: floating.mover.place(), role })
            };
            let orders: Orders = ingress_nodes.floating.iter().map(order).collect();
            let new = || Contact { sent: Orders::new(), repeat_at: now, answers: BTreeMap::new() };
            let contact = self.contacts.entry(node_id).or_insert_with(new);
            if self.asking.contains(node_id) {
                continue;
            }
            if contact.sent == orders && now < contact.repeat_at {
                pass.wake_after(contact.repeat_at - now);
                continue;
            }
            // A node's report about an address is obsolete once the node is told to take the
            // address, or to configure it elsewhere.
            contact.answers.retain(|address, _| {
                contact.sent.get(address).zip(orders.get(address)).is_some_and(|(old, new)| {
                    old.place == new.place && (old.role.has_address() || !new.role.has_address())
                })
            });
            contact.sent.clone_from(&orders);
            contact.repeat_at = now + ORDER_PERIOD;
            let orders = FloatingOrders { version: state.version(), addresses: orders };
            let job = ask(self.context.clone(), self.nodes.clone(), node_id, orders);
            self.asking.start(node_id, job.boxed());
        }
    }

    fn hear(&mut self, node_id: NodeId, report: Option<FloatingReport>) {
        let Some(contact) = self.contacts.get_mut(&node_id) else { return };
        let mut report = report.unwrap_or_default();
        let before = std::mem::take(&mut contact.answers);
        for (address, order) in &contact.sent {
            let role = order.role;
            let said = report.remove(address);
            let is_hindered = matches!(&said, Some(Some(obstacle)) if !obstacle.is_rival());
            if is_hindered && role.has_address() {
                self.shunned.insert((*address, node_id), Instant::now() + SHUN_FOR);
            }
            let missed_hand_overs = match (role, before.get(address)) {
                (Role::HandOver, Some(Answer::Silence { missed_hand_overs })) => {
                    missed_hand_overs.saturating_add(1)
                }
                _ => u8::from(role == Role::HandOver),
            };
            let silence = Answer::Silence { missed_hand_overs };
            let answer = said.map_or(silence, |obstacle| Answer::Given { role, obstacle });
            contact.answers.insert(*address, answer);
        }
    }

    /// A call is never cancelled, because the provider might still execute it after the next call.
    fn call_providers(&mut self, state: &State, ingress_nodes: &Entrance) {
        let now = Instant::now();
        self.calls.retain(|address, _| {
            let is_wanted = |floating: &FloatingAddress| floating.holder.is_some();
            ingress_nodes.floating.get(address).is_some_and(is_wanted)
                || self.calling.contains(*address)
        });
        for (address, floating) in &ingress_nodes.floating {
            let Some(holder) = floating.holder.and_then(|id| state.node(id)) else { continue };
            let role = self.knowledge(*address, floating).fulfilled(holder.id);
            let has_address = matches!(role, Some(Role::Hold { .. }));
            if !floating.mover.is_provider() || !has_address || self.calling.contains(*address) {
                continue;
            }
            let last = self.calls.get(address);
            let same = last.filter(|call| call.is_for(floating));
            let is_due = same.is_none_or(|call| call.repeat_at.is_some_and(|at| at <= now));
            if !is_due || last.is_some_and(|call| now < call.paused_until) {
                continue;
            }
            let call = Call {
                target: (holder.id, floating.mover.clone()),
                outcome: same.and_then(|call| call.outcome.clone()),
                serverless: last
                    .filter(|call| call.target.1 == floating.mover)
                    .map(|call| call.serverless.clone())
                    .unwrap_or_default(),
                failures: same.map_or(0, |call| call.failures),
                paused_until: now + RETRY_MIN,
                repeat_at: None,
            };
            self.calls.insert(*address, call);
            let assignment = Assignment {
                address: *address,
                mover: floating.mover.clone(),
                node_id: holder.id,
                node_name: holder.display_name(),
                node_addresses: ingress::own_addresses(ingress_nodes, holder),
                candidates: candidates(state, ingress_nodes),
            };
            self.calling.start(*address, assignment.carry_out(self.context.clone()).boxed());
        }
    }

    fn conclude(&mut self, address: IpAddr, outcome: Outcome) {
        let Some(call) = self.calls.get_mut(&address) else { return };
        let now = Instant::now();
        let Outcome { result, serverless } = outcome;
        if let Some(serverless) = serverless {
            call.serverless = serverless;
        }
        let Err(err) = result else {
            call.outcome = Some(Ok(()));
            call.failures = 0;
            call.repeat_at =
                matches!(call.target.1, Mover::Hetzner(_)).then(|| now + RECHECK_PERIOD);
            return;
        };
        tracing::warn!(%address, %err, "failed to assign a floating IP");
        if matches!(err, CallError::NoServer { .. }) {
            self.shunned.insert((address, call.target.0), now + SHUN_FOR);
        }
        call.outcome = Some(Err(Quote::new(err.to_string())));
        call.failures = call.failures.saturating_add(1);
        call.paused_until = call.paused_until.max(now + err.retry_after());
        call.repeat_at = Some(now + Backoff::new(RETRY_MIN, RETRY_MAX).pause_after(call.failures));
    }
}

/// The addresses of all ingress nodes.
fn candidates(state: &State, ingress_nodes: &Entrance) -> BTreeMap<NodeId, Vec<IpAddr>> {
    let nodes = state.nodes().filter(|node| ingress::is_ingress_node(node));
    nodes.map(|node| (node.id, ingress::own_addresses(ingress_nodes, node))).collect()
}

/// Sends a node its instructions, if this manager is still the leader.
async fn ask(
    context: Context,
    nodes: Nodes,
    node_id: NodeId,
    orders: FloatingOrders,
) -> Option<FloatingReport> {
    context.consensus.read_barrier().await.ok()?;
    let answer = nodes.ask(Some(node_id), &HoldAddresses(orders)).await;
    answer.inspect_err(|err| tracing::debug!(%node_id, %err, "a node did not accept its floating IP assignments")).ok()
}
