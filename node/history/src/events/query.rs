//! What a node is asked, and what it answers. Both travel as JSON, so a field that is added needs a default.

use super::record::Record;
use serde::{Deserialize, Serialize};
use shoal_model::event::{Event, EventType, NODE_ID_LABEL, SERVICE_NAME_LABEL, Scope};
use shoal_model::netstate::STACK_LABEL;
use shoal_model::{NodeId, Timestamp};
use std::collections::BTreeMap;

/// Bytes of one frame's JSON. The largest record has less than half.
const FRAME_BYTES_MAX: usize = 24 << 10;

/// Which records are wanted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Only records with a higher [`Record::serial`].
    pub after: Option<Timestamp>,
    /// Of the past records, at least the newest so many, and at most twice that.
    pub tail: Option<usize>,
    /// Go on with new records. The answer ends if its reader falls behind, who then asks again with `after`.
    pub follow: bool,
    /// Docker's filters.
    pub filters: BTreeMap<String, Vec<String>>,
    /// A service's name.
    pub service: Option<String>,
    pub stack: Option<String>,
    /// Of the scope `swarm`, only events about this node.
    pub node_id: Option<NodeId>,
    /// Leave out the scope `local`.
    pub swarm_only: bool,
}

/// One part of a node's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Frame {
    /// The first frame, sent before any file is read. No past record has a higher serial than this.
    Begin(Timestamp),
    Record(Box<Record>),
}

impl Query {
    /// Whether the record is wanted.
    pub fn matches(&self, Record { serial, event, .. }: &Record) -> bool {
        let is_about = |kind: EventType, label: &str, name: &String| {
            event.attributes.get(if event.kind == kind { "name" } else { label }) == Some(name)
        };
        let is_in_scope = match event.scope {
            Scope::Local => !self.swarm_only,
            Scope::Swarm => self.node_id.is_none() || self.node_id == node_of(event),
        };
        self.after.is_none_or(|after| *serial > after)
            && self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time <= until)
            && self.service.iter().all(|it| is_about(EventType::Service, SERVICE_NAME_LABEL, it))
            && self.stack.iter().all(|it| is_about(EventType::Stack, STACK_LABEL, it))
            && is_in_scope
            && event.matches(&self.filters)
    }
}

/// The node that an event of the scope `swarm` is about.
pub fn node_of(event: &Event) -> Option<NodeId> {
    match event.kind {
        EventType::Node => event.actor_id.parse().ok(),
        _ => event.attributes.get(NODE_ID_LABEL)?.parse().ok(),
    }
}

impl Frame {
    /// Parses what another node has sent, and bounds it as this node's own records are. `None` for a frame that is too
    /// large or malformed, or that only a newer version knows.
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > FRAME_BYTES_MAX {
            return None;
        }
        Some(match serde_json::from_str(text).ok()? {
            Self::Record(sent) => {
                let bounded = Record::new(&sent.event, sent.entry);
                Self::Record(Box::new(Record { serial: sent.serial, ..bounded }))
            }
            begin @ Self::Begin(_) => begin,
        })
    }
}
