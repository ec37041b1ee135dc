//! Events about the managers themselves: changes of the leader, and of each manager's reachability.

use super::changes::swarm_event;
use super::sink::EventSink;
use shoal_model::NodeId;
use shoal_model::monitoring::event::{Event, EventType};
use shoal_store::Store;
use shoal_store::consensus::{Consensus, Leadership, Member};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

/// How often the managers are polled. A change is reported once two polls in a row agree.
const POLL_PERIOD: Duration = Duration::from_millis(500);

/// The last reported state of each manager: whether it leads, and whether it is reachable.
type Reported = BTreeMap<NodeId, (bool, bool)>;

/// Runs until the manager stops.
pub(super) async fn follow(store: Store, consensus: Weak<dyn Consensus>, sink: Arc<dyn EventSink>) {
    let mut reported = Reported::new();
    let mut previous = None;
    while let Some(current) = poll(&consensus) {
        if previous.as_ref() == Some(&current) {
            let (leads, members) = &current;
            for (id, event) in manager_events(&mut reported, *leads, members) {
                let event = event.with("name", store.view().node_name(id));
                // Each manager sees these events at its own time, and the history needs them once,
                // so only the leader records them.
                if *leads {
                    sink.record(&event, None);
                }
                sink.announce(&event);
            }
        }
        previous = Some(current);
        shoal_spawn::beat::pause(POLL_PERIOD).await;
    }
}

/// Whether this manager leads, and the members that it knows.
fn poll(consensus: &Weak<dyn Consensus>) -> Option<(bool, Vec<Member>)> {
    let consensus = consensus.upgrade()?;
    let leadership = consensus.leadership().borrow().clone();
    let has_stopped = matches!(leadership, Leadership::Stopped { .. });
    (!has_stopped).then(|| (leadership.is_leader(), consensus.members()))
}

fn manager_events(
    reported: &mut Reported,
    leads: bool,
    members: &[Member],
) -> Vec<(NodeId, Event)> {
    reported.retain(|id, _| members.iter().any(|member| member.node_id == *id));
    let word = |reachable: bool| if reachable { "reachable" } else { "unreachable" };
    let mut events = Vec::new();
    for member in members.iter().filter(|member| member.voter) {
        let id = member.node_id;
        let (led, answered) = reported.get(&id).copied().unwrap_or((member.leader, true));
        // Only the leader can tell that another manager is unreachable.
        let answers = member.reachable || (answered && !leads);
        reported.insert(id, (member.leader, answers));
        let now = SystemTime::now().into();
        let mut event = swarm_event(EventType::Node, "update", id, now);
        if led != member.leader {
            event = event.with("leader.old", led.to_string());
            event = event.with("leader.new", member.leader.to_string());
        }
        if answered != answers {
            event = event.with("reachability.old", word(answered));
            event = event.with("reachability.new", word(answers));
        }
        if !event.attributes.is_empty() {
            events.push((id, event));
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `managers` has one letter per manager: `L` for the leader, `r` for reachable, or `s` for
    /// unreachable.
    fn check(reported: &mut Reported, leads: bool, managers: &str, expected: &[&str]) {
        let members = (1..).zip(managers.chars()).map(|(number, letter): (u64, char)| Member {
            raft_id: shoal_model::RaftNodeId(number),
            node_id: NodeId::from_bits(number.into()),
            addr: ([127, 0, 0, 1], 2377).into(),
            key: Some([0; 32]),
            voter: true,
            leader: letter == 'L',
            reachable: letter != 's',
        });
        let events = manager_events(reported, leads, &members.collect::<Vec<_>>());
        let attributes = events.iter().flat_map(|(_, event)| &event.attributes);
        let news = attributes.filter(|(key, _)| key.ends_with(".new"));
        let news: Vec<_> = news.map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(news, expected, "{managers}");
    }

    #[test]
    fn a_new_leader_and_a_silent_manager_are_reported_once() {
        let reported = &mut Reported::new();
        check(reported, false, "Lrs", &[]);
        let takeover = ["leader.new=false", "reachability.new=unreachable", "leader.new=true"];
        check(reported, true, "sLr", &takeover);
        check(reported, true, "sLr", &[]);
        check(reported, true, "rLr", &["reachability.new=reachable"]);
    }
}
