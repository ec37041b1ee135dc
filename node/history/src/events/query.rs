//! The journal query that is sent to a node, and the node's response. Both are sent as JSON, so a
//! new field needs a default.

use super::record::Record;
use serde::{Deserialize, Serialize};
use shoal_model::access::Access;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::event::{Event, EventType, NODE_ID_LABEL, SERVICE_NAME_LABEL, Scope};
use shoal_model::{NodeId, Timestamp};
use std::collections::BTreeMap;

/// Maximum size of one frame's JSON. The largest record is less than half this size.
const FRAME_BYTES_MAX: usize = 24 << 10;

/// Selects journal records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Only records with a higher [`Record::serial`].
    pub after: Option<Timestamp>,
    /// Limits the past records to the newest ones: at least this many, and at most twice as many.
    pub tail: Option<usize>,
    /// Keep streaming new records. The stream ends if the reader falls behind; the reader then
    /// repeats the query with `after`.
    pub follow: bool,
    /// Docker's filters.
    pub filters: BTreeMap<String, Vec<String>>,
    /// A service's name.
    pub service: Option<String>,
    pub stack: Option<String>,
    /// Limits events with the scope `swarm` to those about this node.
    pub node_id: Option<NodeId>,
    /// Whether to omit events with the scope `local`.
    pub swarm_only: bool,
    /// If set, selects only events with the scope `swarm` in the stacks that this caller may see.
    /// Events with the scope `local` are omitted, because their attributes are labels, which any
    /// image can set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visible_to: Option<Access>,
    /// Whether to select only important events, which are changes and problems.
    pub important: bool,
}

/// One frame of a node's response stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Frame {
    /// The first frame, sent before any file is read. No past record has a higher serial than this.
    Begin(Timestamp),
    Record(Box<Record>),
}

impl Query {
    /// Returns whether the record matches the query.
    pub fn matches(&self, Record { serial, event, .. }: &Record) -> bool {
        let is_about = |kind: EventType, label: &str, name: &String| {
            event.attributes.get(if event.kind == kind { "name" } else { label }) == Some(name)
        };
        let is_in_scope = match event.scope {
            Scope::Local => !self.swarm_only && self.visible_to.is_none(),
            Scope::Swarm => self.node_id.is_none() || self.node_id == node_of(event),
        };
        self.after.is_none_or(|after| *serial > after)
            && self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time <= until)
            && self.service.iter().all(|it| is_about(EventType::Service, SERVICE_NAME_LABEL, it))
            && self.stack.iter().all(|it| is_about(EventType::Stack, STACK_LABEL, it))
            && is_in_scope
            && (!self.important || is_important(event))
            && self.visible_to.as_ref().is_none_or(|access| access.sees(stack_of(event)))
            && event.matches(&self.filters)
    }
}

/// Returns whether the event is useful when investigating a past incident. All other events are
/// routine, or are consequences of an important event.
fn is_important(event: &Event) -> bool {
    let action = event.action.as_str();
    match event.kind {
        EventType::Container => {
            matches!(
                action,
                "oom" | "fork_refused" | "out_of_processes" | "health_status: unhealthy"
            )
        }
        EventType::Image | EventType::Builder => false,
        EventType::Volume | EventType::Network => event.scope == Scope::Swarm,
        EventType::Task => matches!(action, "run" | "crashed" | "failed" | "rejected" | "orphaned"),
        EventType::Service => event.author.is_some() || !event.attributes.contains_key("run.new"),
        EventType::Daemon
        | EventType::Node
        | EventType::Secret
        | EventType::Config
        | EventType::Stack
        | EventType::Condition => true,
    }
}

/// The stack that an event of the scope `swarm` is about, as the managers have recorded it.
fn stack_of(event: &Event) -> Option<&str> {
    let key = if event.kind == EventType::Stack { "name" } else { STACK_LABEL };
    event.attributes.get(key).map(String::as_str)
}

/// The node that an event of the scope `swarm` is about.
pub fn node_of(event: &Event) -> Option<NodeId> {
    match event.kind {
        EventType::Node => event.actor_id.parse().ok(),
        _ => event.attributes.get(NODE_ID_LABEL)?.parse().ok(),
    }
}

impl Frame {
    /// Parses a frame from another node, and applies the same size limits as to this node's own
    /// records. Returns `None` if the frame is too large or malformed, or if only a newer version
    /// can read it.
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

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::access::{Grant, Role};

    #[test]
    fn a_viewer_gets_the_events_of_its_stacks_and_none_that_a_label_claims() {
        let grant = Grant::new(Role::Viewer, vec!["shop".parse().unwrap()]);
        let query = Query { visible_to: Some(Access::new("ann", [grant])), ..Query::default() };
        let sees = |kind, scope, key: &str, stack: &str| {
            let event = Event::new(kind, "create", "id", Timestamp(1)).with(key, stack);
            query.matches(&Record::new(&Event { scope, ..event }, None))
        };
        assert!(sees(EventType::Service, Scope::Swarm, STACK_LABEL, "shop"));
        assert!(sees(EventType::Stack, Scope::Swarm, "name", "shop"));
        assert!(!sees(EventType::Service, Scope::Swarm, STACK_LABEL, "bank"));
        assert!(!sees(EventType::Service, Scope::Swarm, "name", "shop"));
        assert!(!sees(EventType::Container, Scope::Local, STACK_LABEL, "shop"));
    }
}
