//! Formats object references for suggested commands. People paste these commands into a shell, and
//! a node chooses its own name, so a name can't always be trusted. An id is used only where the
//! name would be unsafe or ambiguous.

use shoal_model::{Node, Volume};
use shoal_store::State;

/// Whether both the shell and the command treat the name literally. Commands interpret `self` as
/// the node that receives them.
pub fn is_plain(name: &str) -> bool {
    name != "self"
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}

/// Returns the node's name, or its id if the name is unsafe or not unique. A node that has rejoined
/// has the same name as its old record.
pub fn node(state: &State, node: &Node) -> String {
    let name = node.display_name();
    let is_unique = state.nodes().all(|other| other.id == node.id || other.display_name() != name);
    if is_plain(&name) && is_unique { name } else { node.id.to_string() }
}

/// Formats a volume as a command argument. A volume's name is unique only on its node, so it is
/// written as `NAME@NODE` if other volumes share the name.
pub fn volume(state: &State, volume: &Volume) -> String {
    let name = &volume.name;
    if !is_plain(name) {
        return volume.id.to_string();
    }
    if !state.volumes().any(|other| other.name == *name && other.id != volume.id) {
        return name.clone();
    }
    match state.node(volume.node_id) {
        Some(holder) => format!("{name}@{}", node(state, holder)),
        None => volume.id.to_string(),
    }
}
