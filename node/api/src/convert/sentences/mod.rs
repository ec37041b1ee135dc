//! Renders an event as a human-readable sentence, with names in place of ids.
//!
//! A sentence is generated when the event is returned, from the fields that the caller may see, and
//! is never stored. It never includes the command line of an exec, or any output of a task.

mod cluster;
mod conditions;
mod facts;
mod local;
#[cfg(test)]
mod tests;

use facts::{Facts, Told};
use shoal_model::NodeId;
use shoal_model::monitoring::event::{Event, EventType, Scope};
use shoal_wire::v1::event::Tone;

/// A description of an event, with its tone (good, bad or neutral).
pub(crate) struct Sentence {
    pub(crate) text: String,
    pub(crate) tone: Tone,
}

/// Returns the sentence for an event. `node` is the name of the node on which it happened, and
/// `node_name` looks up the name of any current node.
pub(crate) fn tell(
    event: &Event,
    node: Option<&str>,
    node_name: &dyn Fn(NodeId) -> Option<String>,
) -> Sentence {
    let facts = Facts { event, node, node_name };
    let (tone, text) = known(&facts).unwrap_or_else(|| unknown(&facts));
    Sentence { text, tone }
}

fn known(facts: &Facts<'_>) -> Option<Told> {
    match (facts.event.kind, facts.event.scope) {
        (EventType::Condition, _) => conditions::tell(facts),
        (EventType::Stack, _) => cluster::stack(facts),
        (EventType::Service, _) => cluster::service(facts),
        (EventType::Task, _) => cluster::task(facts),
        (EventType::Node, _) => cluster::node(facts),
        (EventType::Volume, Scope::Swarm) => cluster::volume(facts),
        (EventType::Secret | EventType::Config, _) | (EventType::Network, Scope::Swarm) => {
            cluster::object(facts)
        }
        (EventType::Container, _) => local::container(facts),
        (EventType::Daemon, _) => local::daemon(facts),
        (EventType::Image | EventType::Volume | EventType::Network | EventType::Builder, _) => {
            local::object(facts)
        }
    }
}

/// Returns a fallback sentence for an unknown event, which a node of a newer version has recorded.
fn unknown(facts: &Facts<'_>) -> Told {
    let words = [facts.get("kind").unwrap_or_default(), facts.action()].join(" ").replace('_', " ");
    let what = match facts.event.kind {
        EventType::Condition => facts.name().to_owned(),
        kind => format!("{} {}", kind.as_str(), facts.name()),
    };
    let (words, what) = (words.trim(), what.trim());
    (Tone::Neutral, format!("The event \"{words}\" happened to {what}{}.", facts.on_node()))
}
