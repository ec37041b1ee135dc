//! Fuzzes a node's response to a manager's request for its events.

use super::target::Target;
use shoal_history::events::{Frame, Query};

pub(super) const TARGET: Target = Target { name: "events", run, seeds, words: "{ } null \n" };

fn run(input: &[u8]) {
    let Ok(text) = str::from_utf8(input) else { return };
    let Some(Frame::Record(record)) = Frame::parse(text) else { return };
    let event = &record.event;
    let attributes = event.attributes.iter().flat_map(|(key, value)| [key, value]);
    let texts: String =
        attributes.chain([&event.full_action(), &event.actor_id]).cloned().collect();
    assert!(texts.len() <= 4 << 10, "a record is not bounded");
    assert!(!texts.contains(char::is_control), "a record can drive a terminal");
    assert!(Query::default().matches(&record) && !event.time.rfc3339().is_empty());
}

fn seeds() -> Vec<Vec<u8>> {
    let record = r#"{"record":{"serial":2,"entry":[7,0],"event":{"kind":"container","action":"exec_start: sh -c x",
        "actor_id":"a\u001b","attributes":{"name":"web"},"time":1,"scope":"swarm","author":"root@a"}}}"#;
    assert!(Frame::parse(record).is_some(), "the seed is a frame");
    vec![record.into(), br#"{"begin":1}"#.into()]
}
