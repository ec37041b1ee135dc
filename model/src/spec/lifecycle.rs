//! The lifecycle of a service's containers: either like Swarm's tasks, or like Compose's
//! containers. See docs/reference/lifecycle.md.

use crate::TaskId;
use crate::codec::Added;
use serde::{Deserialize, Serialize};

/// Maximum length of [`crate::TaskStatus::anonymous_volumes`].
pub const ANONYMOUS_VOLUMES_MAX: usize = 8;

/// The maximum length of a DNS label.
const HOSTNAME_BYTES_MAX: usize = 63;

/// The lifecycle rules for a service's containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Lifecycle {
    /// Each container starts afresh, and gets connections only once it is ready.
    #[default]
    Swarm,
    /// The host name and the anonymous volumes belong to the slot, and so outlive a task. The
    /// service's name resolves before a task is ready, and a slow start does not count as a
    /// failure.
    Compose,
}

/// The lifecycle settings that the leader sends to a node for one task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskTerms {
    pub start_grace: StartGrace,
    /// The slot's earlier task whose anonymous volumes this task inherits, provided that the
    /// earlier task ended on the same node.
    pub inherits_from: Option<TaskId>,
    /// Whether the node leaves the container stopped if its program exits with 0 on its own. The
    /// leader then decides whether the service is a job.
    pub may_complete: bool,
    /// Whether other services are updated as soon as this task is ready. Those services may exit if
    /// they can't reach the task, so a task without its own health check is first given some time
    /// to start listening on a port.
    pub is_awaited: bool,
    /// The services that the task's service depended on, directly or transitively, when the task
    /// was created. At shutdown, their containers stop after this task's.
    #[serde(default, with = "Added::<11, 54>")]
    pub depends_on: Vec<String>,
}

/// How long a container that has never been healthy may fail its health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum StartGrace {
    /// The container may fail its health check only as long as the check itself allows.
    #[default]
    None,
    Milliseconds(u64),
    Unlimited,
}

/// A volume that the user has not named, such as an image's `VOLUME`, and that a slot keeps across
/// tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnonymousVolume {
    /// The absolute path in the container.
    pub target: String,
    /// The volume's name on the node, which consists of hexadecimal digits.
    pub name: String,
    /// A program has written a file to the volume.
    pub has_data: bool,
}

/// The host name of a slot, such as `shop-db-1`. Programs name their data after it, so the result
/// for given arguments must never change.
pub(crate) fn slot_hostname(service: &str, slot: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
    let space = HOSTNAME_BYTES_MAX.saturating_sub(slot.len() + 1);
    let service: String = service.chars().map(plain).take(space).collect();
    format!("{service}-{slot}").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::slot_hostname;

    #[test]
    fn the_host_name_of_a_slot_is_one_label_that_ends_with_the_slot() {
        assert_eq!(slot_hostname("Shop_my.db", "2"), "shop-my-db-2");
        assert_eq!(slot_hostname(&"a".repeat(63), "12"), "a".repeat(60) + "-12");
    }
}
