//! Names the latest release in the conditions of a stack's services, because it is the first
//! suspect.

use shoal_model::monitoring::condition::{Condition, Subject};
use shoal_model::stack::{Stack, StackVersion};
use shoal_store::State;

/// Adds the release to a condition, if it belongs to a stack whose release has a name.
pub(super) fn add_to(condition: &mut Condition, state: &State) {
    // Skip conditions of volumes, because a release does not affect a volume's backups and copies.
    if matches!(condition.subject, Subject::Volume(_)) {
        return;
    }
    let stack = condition.stack.as_deref().and_then(|name| state.stack_by_name(name));
    let stack = stack.filter(|stack| !has_lost_a_node(state, stack));
    if let Some(text) = stack.and_then(latest) {
        condition.set_release(&text);
    }
}

/// Whether a service of the stack is waiting for a dead node that has its data. That is a more
/// likely cause than any release.
fn has_lost_a_node(state: &State, stack: &Stack) -> bool {
    let dead = state.nodes().filter(|node| node.is_down());
    dead.flat_map(|node| state.volumes_by_node(node.id)).any(|volume| {
        let claimants = state.volume_claimants(volume);
        claimants
            .iter()
            .any(|(service, task)| task.slot > 0 && service.stack() == Some(stack.name.as_str()))
    })
}

/// Describes the latest release. After a rollback, it also mentions the version that was rolled
/// back.
fn latest(stack: &Stack) -> Option<String> {
    let current = &stack.current;
    let before = stack.earlier.iter().rfind(|version| version.number != current.number);
    match (current.restores, before) {
        (Some(number), Some(before))
            if !current.release.is_empty() || !before.release.is_empty() =>
        {
            let restored = StackVersion { number, ..current.clone() };
            Some(format!("{}, rolled back to {}", named(before), named(&restored)))
        }
        _ if current.release.is_empty() => None,
        _ if current.is_rolled_back => Some(format!("{}, which was rolled back", named(current))),
        _ => Some(named(current)),
    }
}

fn named(version: &StackVersion) -> String {
    if version.release.is_empty() {
        return format!("version {}", version.number);
    }
    format!("version {} ({})", version.number, version.release)
}
