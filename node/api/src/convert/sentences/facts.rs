//! The parts of an event that sentences are made of.

use shoal_model::NodeId;
use shoal_model::monitoring::event::Event;
use shoal_model::task::priority::Shortage;
use shoal_wire::v1::event::Tone;

/// The length of an abbreviated id, as Docker shows it.
const SHORT_ID_DIGITS: usize = 12;

/// One or more whole sentences, and their tone.
pub(super) type Told = (Tone, String);

/// An event, and the names of the nodes.
pub(super) struct Facts<'a> {
    pub(super) event: &'a Event,
    /// The node on which, or to which, the event happened. `None` if the node no longer exists or
    /// there is no cluster.
    pub(super) node: Option<&'a str>,
    pub(super) node_name: &'a dyn Fn(NodeId) -> Option<String>,
}

impl Facts<'_> {
    pub(super) fn action(&self) -> &str {
        &self.event.action
    }

    /// Returns the event's attribute `key`, unless it is absent or empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.event.attributes.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The object's name, or the beginning of its id if it has none.
    pub(super) fn name(&self) -> &str {
        short(self.get("name").unwrap_or(&self.event.actor_id))
    }

    /// Returns the suffix ` on node NAME`, or an empty string if the node is unknown.
    pub(super) fn on_node(&self) -> String {
        self.node.map(|node| format!(" on node {node}")).unwrap_or_default()
    }

    /// Returns the suffix ` with exit code N`, or an empty string if the event has no exit code.
    pub(super) fn with_exit_code(&self) -> String {
        self.get("exitCode").map(|code| format!(" with exit code {code}")).unwrap_or_default()
    }

    /// Returns a colon followed by which limit was reached in an out-of-memory kill. Empty if the
    /// event does not specify it.
    pub(super) fn with_shortage(&self) -> String {
        let shortage = self.get(Shortage::ATTRIBUTE).and_then(Shortage::parse);
        shortage.map(|it| format!(": {}", it.clause())).unwrap_or_default()
    }

    /// Replaces the node ids in `text`, which appear in backticks, with the nodes' names.
    pub(super) fn with_node_names(&self, text: &str) -> String {
        let named = |part: &str| {
            part.parse().ok().and_then(self.node_name).unwrap_or_else(|| part.to_owned())
        };
        Vec::from_iter(text.split('`').map(named)).join("`")
    }
}

/// Returns an image's name without its digest. A bare digest or a container id is shortened to a
/// prefix.
pub(super) fn short(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    let digits = name.strip_prefix("sha256:").unwrap_or(name);
    let is_id = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    digits.get(..SHORT_ID_DIGITS).filter(|_| is_id).unwrap_or(name)
}

/// Makes the first letter a capital.
pub(super) fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}
