//! Marks nodes DOWN when they have been unreachable for the node timeout, UNKNOWN when a new leader
//! has not heard from them yet or when most nodes are unreachable, and READY again when they are
//! heard from while stored in another state.

use super::live::{Live, Session};
use super::liveness::{HOLD_MAX, Liveness, TICK_PERIOD};
use super::mass_silence::{Census, GRACE, MassSilence};
use super::term::Term;
use super::writer::Report;
use shoal_model::messages::session::HELD_LEASE;
use shoal_model::store::command::StoreAction;
use shoal_model::{Node, NodeId, NodeState, NodeStatus};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::warn;

/// How long a new leader gives nodes to find it before marking them UNKNOWN. Usually all of them
/// are back within a fraction of it, and nothing needs to be written.
const UNKNOWN_AFTER: Duration = Duration::from_secs(1);

/// A node counts as alive if it was heard within this time.
const ALIVE_SILENCE_MAX: Duration = Duration::from_secs(1);

/// The time between checks while all nodes send their heartbeats on time. A shorter stall of the
/// leader may go unnoticed.
const CALM_PERIOD: Duration = Duration::from_millis(500);

pub(super) async fn run(term: &Term) {
    // Decisions that were reported but are not in the view yet.
    let mut reported = BTreeMap::new();
    let mut mass_silence = MassSilence::default();
    let mut pause = TICK_PERIOD;
    loop {
        let now = Instant::now();
        let state = term.context.store.view();
        {
            let mut live = term.live.lock();
            live.liveness.look(now, pause);
            let look = LivenessCheck::new(&state, &live, now);
            let outage = mass_silence.observe(look.census(), now, state.slowdown());
            let actions = look.outcomes(outage, &mut reported);
            pause = if reported.is_empty() { look.pause() } else { look.tick() };
            // Queue while holding the lock, so that a hello that arrives later is also written
            // later.
            if !actions.is_empty() && !report(term, &mut live, actions) {
                reported.clear();
            }
        }
        let earliest = now + pause.min(TICK_PERIOD * state.slowdown());
        drop(state);
        if timeout_at(now + pause, term.revival.notified()).await.is_ok() {
            sleep_until(earliest).await;
        }
    }
}

/// The statuses that one check of all nodes writes, unless most nodes are unreachable. The nodes
/// keep their stored addresses.
pub fn outcomes(state: &State, liveness: &Liveness, now: Instant) -> Vec<StoreAction> {
    let down_limit = state.heartbeats().down_limit;
    let check = LivenessCheck { state, liveness, sessions: &BTreeMap::new(), now, down_limit };
    check.outcomes(None, &mut BTreeMap::new())
}

/// Queues the decisions, and records which nodes they declare down. Returns false if the queue is
/// full.
fn report(term: &Term, live: &mut Live, actions: Vec<StoreAction>) -> bool {
    let mut down = Vec::new();
    for action in &actions {
        if let StoreAction::SetNodeStatus { node_id, status, .. } = action
            && status.state == NodeState::Down
        {
            down.push(*node_id);
        }
    }
    let Some(receipt) = term.writer.report_with_receipt(Report { actions, ack: None }) else {
        return false;
    };
    live.down_reports.retain(|_, earlier| earlier.is_pending());
    live.down_reports.extend(down.into_iter().map(|node_id| (node_id, receipt.clone())));
    true
}

/// What the watchdog concludes about a node whose stored status is out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeLiveness {
    Ready,
    /// This leader has had no contact with the node yet.
    NoContact,
    /// The node has exceeded the node timeout, but is not declared down, because most nodes are
    /// unreachable.
    Spared,
    Down,
}

/// One check of all nodes for missing heartbeats.
struct LivenessCheck<'a> {
    state: &'a State,
    liveness: &'a Liveness,
    sessions: &'a BTreeMap<NodeId, Session>,
    now: Instant,
    down_limit: Duration,
}

impl<'a> LivenessCheck<'a> {
    fn new(state: &'a State, Live { sessions, liveness, .. }: &'a Live, now: Instant) -> Self {
        Self { state, liveness, sessions, now, down_limit: state.heartbeats().down_limit }
    }

    /// The time until the next check while a node is suspected to be down.
    fn tick(&self) -> Duration {
        TICK_PERIOD * self.state.slowdown()
    }

    /// The time until the next check. A node is suspect if it has had no contact with this leader,
    /// or has been unreachable for half the node timeout.
    fn pause(&self) -> Duration {
        let calm = (CALM_PERIOD * self.state.slowdown()).min(self.down_limit / 4);
        let is_in_doubt = |node: &Node| {
            let has_no_contact =
                node.status.state == NodeState::Ready && !self.liveness.is_in_contact(node.id);
            has_no_contact || (self.is_expected(node) && self.silence(node) * 2 >= self.down_limit)
        };
        if self.state.nodes().any(|node| is_in_doubt(node)) {
            return self.tick();
        }
        shoal_spawn::beat::next(calm).saturating_duration_since(self.now)
    }

    fn silence(&self, node: &Node) -> Duration {
        self.liveness.unexcused_silence(node.id, self.now)
    }

    /// Whether the node should be sending heartbeats, so that its silence means a fault.
    fn is_expected(&self, node: &Node) -> bool {
        // Measure a hold by the time since the last contact, not by its stored time. Wall clocks
        // can jump, and the hold may have extended the lease.
        let hold = HOLD_MAX.max(HELD_LEASE + self.down_limit);
        let is_held = node.hold_until.is_some() && self.silence(node) < hold;
        // A node that was added but has never connected has no tasks to lose.
        let never_came = node.description.is_none() && !self.liveness.is_in_contact(node.id);
        !node.is_down() && !is_held && !never_came
    }

    /// Counts the unreachable nodes. Nodes that are cut off together sent their last heartbeats at
    /// different moments. Counting a node from half the node timeout includes all of them before
    /// the first would be declared down.
    fn census(&self) -> Census {
        let expected = self.state.nodes().filter(|node| self.is_expected(node));
        expected.fold(Census::default(), |count, node| Census {
            nodes: count.nodes + 1,
            silent: count.silent + usize::from(self.silence(node) * 2 >= self.down_limit),
        })
    }

    /// Returns the node statuses to write. `reported` tracks the decisions that are queued but not
    /// in the store yet.
    fn outcomes(
        &self,
        outage: Option<Census>,
        reported: &mut BTreeMap<NodeId, NodeLiveness>,
    ) -> Vec<StoreAction> {
        let mut actions = Vec::new();
        let mut current = BTreeMap::new();
        for node in self.state.nodes() {
            let Some(outcome) = self.outcome(node, outage.is_some()) else {
                continue;
            };
            current.insert(node.id, outcome);
            if reported.get(&node.id) != Some(&outcome) {
                let status = self.status(node, outcome, outage.unwrap_or_default());
                let node_id = node.id;
                actions.push(StoreAction::SetNodeStatus { node_id, status, description: None });
            }
        }
        *reported = current;
        actions
    }

    fn outcome(&self, node: &Node, most_are_silent: bool) -> Option<NodeLiveness> {
        let silence = self.silence(node);
        let is_in_contact = self.liveness.is_in_contact(node.id);
        if silence >= self.down_limit && self.is_expected(node) {
            return Some(if most_are_silent { NodeLiveness::Spared } else { NodeLiveness::Down });
        }
        let slowdown = self.state.slowdown();
        if node.status.state == NodeState::Ready {
            // The rebalancer relies on a dead node no longer being ready after the node timeout,
            // even while other nodes are still connecting.
            let is_late = silence >= UNKNOWN_AFTER * slowdown
                || self.liveness.silence(node.id, self.now) >= self.down_limit;
            return (!is_in_contact && is_late).then_some(NodeLiveness::NoContact);
        }
        // Mark a connected node as ready again. It can be stored in another state if that decision
        // was still being committed when the node reconnected.
        (is_in_contact && silence < ALIVE_SILENCE_MAX * slowdown).then_some(NodeLiveness::Ready)
    }

    fn status(&self, node: &Node, outcome: NodeLiveness, outage: Census) -> NodeStatus {
        let silence = self.silence(node);
        let Census { nodes, silent } = outage;
        let (state, message) = match outcome {
            NodeLiveness::Ready => (NodeState::Ready, String::new()),
            NodeLiveness::NoContact => {
                (NodeState::Unknown, "no heartbeat since the leader changed".to_owned())
            }
            NodeLiveness::Spared => {
                warn!(node_id = %node.id, silent, nodes, "most nodes are unreachable; not replacing the tasks of this one yet");
                let message = format!(
                    "{silent} of {nodes} nodes became unreachable at once, so the fault is probably in \
                     the managers' own network; no task is replaced for up to {} s",
                    (GRACE * self.state.slowdown()).as_secs()
                );
                (NodeState::Unknown, message)
            }
            NodeLiveness::Down => {
                warn!(node_id = %node.id, silence_ms = silence.as_millis(), "node is down");
                (NodeState::Down, format!("no heartbeat for {:.1} s", silence.as_secs_f64()))
            }
        };
        // The session's own report may not be committed yet, and this report must not overwrite the
        // address in it.
        let addr = self.sessions.get(&node.id).map(|session| session.ip.to_string());
        NodeStatus { state, message, addr: addr.unwrap_or_else(|| node.status.addr.clone()) }
    }
}
