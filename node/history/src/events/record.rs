//! An event as it is stored: without secrets, and with a bounded size.

use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_model::monitoring::event::{Event, EventType};
use shoal_model::primitives::error::printable;
use shoal_model::primitives::quote::Quote;
use std::collections::BTreeMap;

const TEXT_CHARS_MAX: usize = 256;
const ATTRIBUTES_BYTES_MAX: usize = 2 << 10;
/// The JSON overhead of each attribute. Counting it also limits the number of attributes.
const ATTRIBUTE_OVERHEAD_BYTES: usize = 6;
/// The attributes that are stored first, so that labels can't displace them under the size limit.
const FIRST_ATTRIBUTES: [&str; 6] = ["name", "image", "exitCode", "signal", "execID", "port"];
/// A label whose key contains one of these words is not stored.
const SECRET_WORDS: [&str; 6] =
    ["password", "secret", "token", "credential", "basicauth", "digestauth"];

/// One line of the journal. Nodes also send it to each other as JSON, so a field that is added
/// needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When the journal received the event. The value increases with each record, so a reader can
    /// use it as a cursor to resume from.
    pub serial: Timestamp,
    /// The index of the Raft entry that caused the event, and the event's position within that
    /// entry. Both are the same on all managers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<(u64, usize)>,
    pub event: Event,
}

impl Record {
    /// Builds a record from the parts of `event` that may be stored. This filtering is idempotent.
    pub fn new(event: &Event, entry: Option<(u64, usize)>) -> Self {
        let (action, command) = action(&event.full_action());
        let event = Event {
            kind: event.kind,
            action,
            command,
            actor_id: text(&event.actor_id),
            attributes: attributes(event),
            time: event.time,
            scope: event.scope,
            author: event.author.as_deref().map(|author| text(author).into()),
        };
        Self { serial: Timestamp::default(), entry, event }
    }
}

fn text(text: &str) -> String {
    printable(text, TEXT_CHARS_MAX).trim().to_owned()
}

/// Splits an action in Docker's format, which nodes of version 0.1.0 also send. A command line is
/// reduced to its program.
fn action(full_action: &str) -> (String, Option<Quote>) {
    let Some((head, rest)) = full_action.split_once(':') else { return (text(full_action), None) };
    let is_plain = |word: &&str| {
        word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte))
    };
    match rest.split_whitespace().next().filter(is_plain) {
        Some(word) if head == "health_status" => (text(&format!("{head}: {word}")), None),
        word => (text(head), word.map(|word| Quote::new(text(word)))),
    }
}

fn attributes(event: &Event) -> BTreeMap<String, String> {
    let mut ranked: Vec<_> = event.attributes.iter().collect();
    ranked.sort_by_key(|(key, _)| {
        (!FIRST_ATTRIBUTES.contains(&key.as_str()), !key.starts_with("com.docker."))
    });
    let mut kept = BTreeMap::new();
    let mut bytes_left = ATTRIBUTES_BYTES_MAX;
    for (key, value) in ranked {
        let key = text(key);
        let value = text(value);
        let lowercase = key.to_ascii_lowercase();
        // A reload event lists the daemon's settings, which are not stored. An `author` attribute
        // is not stored either: the record has its own author field, which no label can forge.
        let is_hidden = (event.kind == EventType::Daemon && key != "name" && key != "count")
            || key == "author"
            || SECRET_WORDS.iter().any(|word| lowercase.contains(word));
        if !is_hidden {
            let bytes = key.len() + value.len() + ATTRIBUTE_OVERHEAD_BYTES;
            let Some(left) = bytes_left.checked_sub(bytes) else { break };
            bytes_left = left;
            kept.insert(key, value);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::monitoring::event::SERVICE_NAME_LABEL;

    #[test]
    fn of_a_command_line_only_the_program_is_kept() {
        for (given, kept) in [
            ("die", "die"),
            ("health_status: unhealthy", "health_status: unhealthy"),
            ("exec_start: /bin/sh ", "exec_start: /bin/sh"),
            ("exec_create: mysql -phunter2", "exec_create: mysql"),
            ("exec_create: PGPASSWORD=hunter2 psql", "exec_create"),
            ("exec_create: postgres://me:hunter2@db", "exec_create"),
        ] {
            let event = Event::new(EventType::Container, given, "id", Timestamp(1));
            let event = Record::new(&event, None).event;
            assert_eq!(event.full_action(), kept);
            assert_eq!(event.command.is_some(), kept.starts_with("exec") && kept.contains(':'));
        }
    }

    #[test]
    fn labels_neither_crowd_out_the_name_nor_bring_secrets_or_an_author() {
        let mut event = Event::new(EventType::Container, "die", "id", Timestamp(1));
        for number in 0..1_000 {
            event = event.with(format!("b{number}"), "\x1b".repeat(10) + &"x".repeat(1_000));
        }
        for key in ["a.BasicAuth.users", "a.db_password", "author"] {
            event = event.with(key, "hunter2");
        }
        let record = Record::new(&event.with("name", "web").with(SERVICE_NAME_LABEL, "shop"), None);
        let line = serde_json::to_string(&record).unwrap();
        assert!(
            line.len() < 2_400 && !line.contains("hunter2") && !line.contains("u001b"),
            "{line}"
        );
        assert_eq!(record.event.attributes["name"], "web");
        assert_eq!(record.event.attributes[SERVICE_NAME_LABEL], "shop");
        assert_eq!(Record::new(&record.event, None), record);

        let reload = Event::new(EventType::Daemon, "reload", "id", Timestamp(1));
        let reload = Record::new(&reload.with("registry-mirrors", "https://me:hunter2@x"), None);
        assert_eq!(reload.event.attributes, BTreeMap::new());
    }
}
