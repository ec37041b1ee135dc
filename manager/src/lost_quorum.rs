//! The condition for a lost quorum. Each manager detects it locally, because nobody can write to
//! the store then.

use crate::context::Context;
use crate::quorum::probe;
use shoal_model::NodeId;
use shoal_model::monitoring::condition::{Condition, ConditionKind, Severity, Subject};
use shoal_rules::conditions::listed;
use shoal_store::consensus::{Leadership, Member};
use shoal_transport::Connector;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a manager checks whether it has a leader.
const PERIOD: Duration = Duration::from_secs(1);
/// How long the leader may be silent before this manager counts as having none. A leader sends a
/// heartbeat at least every 400 ms.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The time without a leader before the other managers are asked, and between two such probes.
const PROBE_PERIOD: Duration = Duration::from_secs(3);
/// How long a missing leader is tolerated while a majority responds. An election may be slow, or
/// this manager may be installing a Raft snapshot.
const ELECTION_MAX: Duration = Duration::from_secs(60);

/// The node that leads, if this manager has had a recent message from it.
pub(crate) fn leader(context: &Context, own: NodeId) -> Option<NodeId> {
    // A partitioned follower wins no pre-vote, so in Raft it keeps reporting its last leader.
    let is_recent = context.consensus.leader_silence().is_some_and(|silence| silence < SILENCE_MAX);
    let leadership = context.consensus.leadership().borrow().clone();
    match leadership {
        Leadership::Leader { .. } => Some(own),
        Leadership::Follower { leader } => {
            leader.map(|leader| leader.node_id).filter(|_| is_recent)
        }
        Leadership::Stopped { .. } => None,
    }
}

/// Keeps [`Context::lost_quorum`] up to date until the manager stops.
pub(crate) async fn run(context: Context, connector: Arc<dyn Connector>, own: NodeId) {
    let work = async {
        loop {
            shoal_spawn::beat::pause(PERIOD).await;
            follow_outage(&context, &*connector, own).await;
            context.lost_quorum.send_if_modified(|it| it.take().is_some());
        }
    };
    context.cancel.run_until_cancelled(work).await;
}

/// Monitors an outage, and returns as soon as this manager has a leader again.
async fn follow_outage(context: &Context, connector: &dyn Connector, own: NodeId) {
    let began = Instant::now();
    let since = context.clock.now();
    let mut probe_at = began + PROBE_PERIOD;
    while leader(context, own).is_none() {
        if Instant::now() < probe_at {
            sleep(PERIOD / 4).await;
            continue;
        }
        let voters = probe(connector, context.consensus.members(), own).await;
        probe_at = Instant::now() + PROBE_PERIOD;
        let state = context.store.view();
        let why = why(&voters, began.elapsed(), |id| state.node_name(id));
        if let Some(why) = why.filter(|_| leader(context, own).is_none()) {
            let reason = format!("manager `{}` has no leader, {why}", state.node_name(own));
            let kind = ConditionKind::QuorumLost;
            let subject = (Subject::Cluster, "cluster");
            let found =
                Condition::new(kind, subject, Severity::Critical, since, &reason, "shoal doctor");
            context.lost_quorum.send_if_modified(|it| it.replace(found.clone()) != Some(found));
        }
    }
}

fn why(voters: &[Member], lasted: Duration, name: impl Fn(NodeId) -> String) -> Option<String> {
    let all = voters.len();
    let reachable = voters.iter().filter(|voter| voter.reachable).count();
    if all == 0 || reachable > all / 2 {
        let text = "although most managers are reachable; see its daemon's log";
        return (lasted >= ELECTION_MAX).then(|| text.to_owned());
    }
    let missing = voters
        .iter()
        .filter(|voter| !voter.reachable)
        .map(|voter| format!("`{}`", name(voter.node_id)));
    Some(format!(
        "as it reaches only {reachable} of {all} managers; start or unlock {}, or repair the \
         network. If a missing manager is running, run `shoal status` on it to see what is wrong",
        listed(missing)
    ))
}
