//! The leader's loop that maintains the set of ingress nodes that are in service. The decisions are
//! in `shoal_rules::ingress`.
//!
//! While anything depends on that set, each ingress node is asked every second whether its proxy is
//! serving. Heartbeats normally determine whether a node is dead. They give no information after a
//! leader change, or while the node's daemon restarts, so the leader then connects to the proxy's
//! ports. A machine accepts such a connection however busy it is, and even without its daemon.

use crate::context::Context;
use crate::netfeed::NetFeeds;
use crate::runner::{self, Jobs, Reconciler};
use futures_util::FutureExt as _;
use shoal_model::ingress::{Entrance, Fault, Member};
use shoal_model::route::RouteTls;
use shoal_model::route::reachability::{CheckProxy, ConnectToIngress, PROXY_TIMEOUT, ProxyCheck};
use shoal_model::store::command::ObjectKey;
use shoal_model::{Node, NodeId, NodeState, Timestamp};
use shoal_rules::ingress::ports::IngressFindings;
use shoal_rules::ingress::{self, Evidence, ProxyOutcome};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};
use shoal_transport::query::Nodes;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

/// The time between two checks of a node.
const PERIOD: Duration = Duration::from_secs(1);
/// How long a node's response stays valid.
const ANSWER_LIFE: Duration = Duration::from_millis(2_500);
/// How long the leader waits for a connection to a proxy's port. It allows for one lost packet,
/// which is sent again after a second.
const CONNECT_WAIT: Duration = Duration::from_millis(1_300);
/// How many consecutive responses must say that a proxy is not serving. One is not enough, because
/// a crashed proxy is restarted immediately, and its connections wait meanwhile.
const REFUSALS_MIN: u32 = 2;

/// Maintains the set whenever this manager leads, until it stops. A manager without `nodes` can't
/// query any node, and assumes that the proxy is serving on every node that is not down.
pub(crate) async fn run(context: Context, nodes: Option<Nodes>) {
    let lead = |term: Context| {
        let checks = Checks {
            nodes: nodes.clone(),
            ports: term.ingress.subscribe(),
            netfeeds: term.netfeeds.clone(),
            known: BTreeMap::new(),
            jobs: Jobs::default(),
        };
        runner::run(term, checks).boxed()
    };
    runner::while_leading(&context, lead).await;
}

struct Checks {
    nodes: Option<Nodes>,
    /// What `ingress::reachability` finds out about firewalls and load balancers.
    ports: watch::Receiver<IngressFindings>,
    netfeeds: NetFeeds,
    /// The watched nodes that are not down.
    known: BTreeMap<NodeId, Known>,
    jobs: Jobs<(NodeId, Probe), Outcome>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Probe {
    Proxy,
    Ports,
}

enum Outcome {
    /// The daemon's response, if any, and when the query was sent.
    Asked(Option<ProxyCheck>, Instant),
    /// Whether a port has accepted a connection.
    Connected(bool),
}

/// This leader's observations about one node.
#[derive(Debug, Default)]
struct Known {
    answer: Option<Answer>,
    /// How many answers in a row have said that the proxy does not serve.
    refusals: u32,
    /// When the last query ended, with or without a response.
    asked_at: Option<Instant>,
    /// When the last attempt to connect has ended.
    tried_at: Option<Instant>,
    /// The last attempt to connect has failed, and the node has not answered since.
    is_unreachable: bool,
    /// Some connection attempt has succeeded, so no firewall blocks the leader from these ports.
    has_connected: bool,
}

#[derive(Debug, Clone, Copy)]
struct Answer {
    check: ProxyCheck,
    sent_at: Instant,
    received_at: Instant,
}

impl Reconciler for Checks {
    const NAME: &'static str = "entrance";

    async fn wakeup(&mut self) {
        tokio::select! {
            ((node_id, _), outcome) = self.jobs.next_ended() => {
                self.known.entry(node_id).or_default().record(outcome, Instant::now());
            }
            Ok(()) = self.ports.changed() => {}
        }
    }

    fn ignores(&self, change: &Change, _state: &State) -> bool {
        !matches!(change.key, ObjectKey::Entrance | ObjectKey::Node(_) | ObjectKey::Service(_))
    }

    fn reset(&mut self, _state: &State) {}

    fn note(&mut self, _change: &Change, _state: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _ids: &dyn IdSource) -> Pass {
        if state.feature_level() < ObjectKey::Entrance.feature_level() {
            return Pass::default();
        }
        let watched = ingress::watched(state);
        let alive: Vec<&Node> = watched.iter().copied().filter(|node| !node.is_down()).collect();
        self.probe(&alive);
        let evidence = self.evidence(state, &alive, now.wall);
        let mut next = ingress::current(state);
        ingress::settle(state, &mut next, &evidence, now.wall);
        log_changes(state, &next);
        // Recovery periods and departures end after a timeout.
        let has_timers = !watched.is_empty() || !next.departures.is_empty();
        let actions = Vec::from_iter(ingress::write(state, next));
        Pass { actions, wake_after: has_timers.then_some(PERIOD) }
    }
}

impl Checks {
    /// Continues to probe the nodes in `alive`, and drops the state and the probes of all other
    /// nodes.
    fn probe(&mut self, alive: &[&Node]) {
        let Self { nodes, known, jobs, .. } = self;
        known.retain(|node_id, _| {
            let stays = alive.iter().any(|node| node.id == *node_id);
            if !stays {
                jobs.abort((*node_id, Probe::Proxy));
                jobs.abort((*node_id, Probe::Ports));
            }
            stays
        });
        let Some(nodes) = nodes else { return };
        let now = Instant::now();
        let due = |last: Option<Instant>| last.map_or(now, |last| last + PERIOD);
        for node in alive {
            let known = known.entry(node.id).or_default();
            if !jobs.contains((node.id, Probe::Proxy)) {
                let job = ask(nodes.clone(), node.id, due(known.asked_at));
                jobs.start((node.id, Probe::Proxy), job.boxed());
            }
            let address = node.description.as_ref().and_then(|found| found.control_addr);
            if let Some(address) = address
                && known.fresh_answer(now).is_none()
                && !jobs.contains((node.id, Probe::Ports))
            {
                let job = connect(nodes.clone(), address.ip(), due(known.tried_at));
                jobs.start((node.id, Probe::Ports), job.boxed());
            }
        }
    }

    fn evidence(
        &self,
        state: &State,
        alive: &[&Node],
        wall: Timestamp,
    ) -> BTreeMap<NodeId, Evidence> {
        let now = Instant::now();
        let unasked = Evidence {
            is_checked: true,
            outcome: Some(ProxyOutcome::Serves),
            ..Evidence::default()
        };
        let of_node = |node: &&Node| {
            let known = self.known.get(&node.id);
            (node.id, known.map_or(unasked, |known| known.evidence(node, now, wall)))
        };
        let mut all: BTreeMap<NodeId, Evidence> = alive.iter().map(of_node).collect();
        let serving =
            all.iter().filter(|(_, evidence)| evidence.outcome == Some(ProxyOutcome::Serves));
        let serving: BTreeSet<NodeId> = serving.map(|(node_id, _)| *node_id).collect();
        let standings = self.ports.borrow().clone();
        let has_outage = standings.values().any(|standing| !standing.outages.is_empty());
        let suspects = if has_outage { self.netfeeds.suspects() } else { BTreeMap::new() };
        let is_needed = |tls| state.routes().any(|route| route.spec.options.tls == tls);
        for (node_id, standing) in &standings {
            let mut ports =
                std::iter::zip([RouteTls::Off, RouteTls::Required], standing.blocked_ports());
            let is_blocked = ports.any(|(tls, is_blocked)| is_blocked && is_needed(tls))
                || ingress::is_cut_off(state, &standings, &suspects, &serving, *node_id);
            let evidence = all.entry(*node_id).or_default();
            evidence.is_balanced |= standing.is_balanced;
            evidence.is_blocked = Some(is_blocked);
        }
        all
    }
}

impl Known {
    fn record(&mut self, outcome: Outcome, now: Instant) {
        match outcome {
            Outcome::Asked(None, _) => self.asked_at = Some(now),
            Outcome::Asked(Some(check), sent_at) => {
                self.asked_at = Some(now);
                self.answer = Some(Answer { check, sent_at, received_at: now });
                // A single check that hung is enough to count the proxy as not serving. Clients
                // have waited just as long, and a second check would only keep them waiting.
                let has_hung = now.saturating_duration_since(sent_at) >= PROXY_TIMEOUT;
                let weight = if has_hung { REFUSALS_MIN } else { 1 };
                self.refusals =
                    if check.is_serving { 0 } else { self.refusals.saturating_add(weight) };
                self.is_unreachable = false;
            }
            Outcome::Connected(has_connected) => {
                self.tried_at = Some(now);
                self.has_connected |= has_connected;
                self.is_unreachable = !has_connected && self.fresh_answer(now).is_none();
            }
        }
    }

    fn fresh_answer(&self, now: Instant) -> Option<Answer> {
        self.answer.filter(|answer| now.saturating_duration_since(answer.received_at) < ANSWER_LIFE)
    }

    fn evidence(&self, node: &Node, now: Instant, wall: Timestamp) -> Evidence {
        let answer = self.fresh_answer(now);
        let has_no_heartbeats = node.status.state != NodeState::Ready
            || (node.hold_until.is_some() && self.has_connected);
        let result = match answer {
            Some(answer) if answer.check.is_serving => Some(ProxyOutcome::Serves),
            Some(_) => {
                (self.refusals >= REFUSALS_MIN).then_some(ProxyOutcome::Fails(Fault::ProxyDown))
            }
            None => (self.is_unreachable && has_no_heartbeats)
                .then_some(ProxyOutcome::Fails(Fault::Unreachable)),
        };
        // Count the age from when the query was sent, so that a slow response is never mistaken for
        // a restart.
        let started_at = |answer: Answer| {
            let age = now.saturating_duration_since(answer.sent_at);
            let age = age.saturating_add(answer.check.daemon_uptime);
            Timestamp(wall.0.saturating_sub(Timestamp::from_unix(age).0))
        };
        Evidence {
            is_checked: result.is_some() || (answer.is_none() && self.asked_at.is_some()),
            outcome: result,
            is_blocked: None,
            is_balanced: answer.is_some_and(|answer| answer.check.is_balanced),
            started_at: answer.map(started_at),
        }
    }
}

fn log_changes(state: &State, next: &Entrance) {
    for (node_id, Member { standing, fault, .. }) in &next.members {
        let old = state.ingress_nodes().and_then(|stored| stored.members.get(node_id));
        let from = old.map(|old| old.standing);
        if from != Some(*standing) {
            info!(%node_id, ?from, to = ?standing, ?fault, "the status of an ingress node changed");
        }
    }
}

async fn ask(nodes: Nodes, node_id: NodeId, due: Instant) -> Outcome {
    sleep_until(due).await;
    let sent_at = Instant::now();
    Outcome::Asked(nodes.ask(Some(node_id), &CheckProxy).await.ok(), sent_at)
}

async fn connect(nodes: Nodes, address: IpAddr, due: Instant) -> Outcome {
    sleep_until(due).await;
    let ports = timeout(CONNECT_WAIT, nodes.ask(None, &ConnectToIngress(address))).await;
    Outcome::Connected(matches!(ports, Ok(Ok(ports)) if ports.contains(&true)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::testing;

    /// Each letter is an outcome, a second after the one before. The daemon says that the proxy
    /// `s`erves or that it does `n`ot, finds that it `h`angs, or gives no answer (`?`). A
    /// connection succeeds (`+`) or fails (`-`).
    #[track_caller]
    fn check(node: &Node, outcomes: &str, expected: Option<ProxyOutcome>) {
        let mut known = Known::default();
        let mut now = Instant::now() + PROXY_TIMEOUT;
        for letter in outcomes.chars() {
            now += PERIOD;
            let is_serving = letter == 's';
            let answer = ProxyCheck { is_serving, is_balanced: false, daemon_uptime: PERIOD };
            let outcome = match letter {
                's' | 'n' => Outcome::Asked(Some(answer), now),
                'h' => Outcome::Asked(Some(answer), now - PROXY_TIMEOUT),
                '?' => Outcome::Asked(None, now),
                _ => Outcome::Connected(letter == '+'),
            };
            known.record(outcome, now);
        }
        assert_eq!(known.evidence(node, now, Timestamp(0)).outcome, expected);
    }

    #[test]
    fn a_proxy_fails_by_hanging_or_by_two_bad_answers_in_a_row() {
        let node = testing::ready_node(NodeId::from_bits(1));
        check(&node, "s", Some(ProxyOutcome::Serves));
        check(&node, "snsn", None);
        check(&node, "sh", Some(ProxyOutcome::Fails(Fault::ProxyDown)));
        check(&node, "snn", Some(ProxyOutcome::Fails(Fault::ProxyDown)));
    }

    #[test]
    fn a_node_that_sends_heartbeats_does_not_fail_by_silence() {
        check(&testing::ready_node(NodeId::from_bits(1)), "+s??-?-", None);
    }

    #[test]
    fn a_new_leader_tells_a_dead_machine_from_a_slow_one() {
        let unheard = testing::node(NodeId::from_bits(1));
        check(&unheard, "-", Some(ProxyOutcome::Fails(Fault::Unreachable)));
        check(&unheard, "+??+", None);
        check(&unheard, "-s", Some(ProxyOutcome::Serves));
    }

    #[test]
    fn a_daemons_restart_is_no_failure_unless_the_ports_have_closed() {
        let ready = testing::ready_node(NodeId::from_bits(1));
        let restarting = Node { hold_until: Some(Timestamp(0)), ..ready };
        check(&restarting, "+s???+", None);
        check(&restarting, "+s???-", Some(ProxyOutcome::Fails(Fault::Unreachable)));
        // No connection has ever succeeded, as behind a firewall, so a failed connection proves
        // nothing.
        check(&restarting, "-s???-", None);
    }
}
