//! The key `x-targets`: the places where a project runs.

use crate::error::Result;
use crate::fields::Fields;
use crate::node::Node;
use crate::read::flag;
use std::path::PathBuf;

const TARGETS_MAX: usize = 1_000;

/// A cluster and a stack, under a name such as `production`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    pub name: String,
    /// Where it is declared, as `FILE:LINE`.
    pub place: String,
    /// The target's cluster. This only selects among the clusters for which the user has a context.
    /// `None` means the current one.
    pub cluster: Option<String>,
    /// The stack's name. `None` means the name of the project.
    pub stack: Option<String>,
    /// The env file that is read instead of `.env`.
    pub env_file: Option<PathBuf>,
    /// Whether this target is used when the user names none. A sole target is the default, unless
    /// it says otherwise.
    pub is_default: bool,
}

impl Target {
    /// Whether the two targets may refer to the same stack. A target without a cluster may be on
    /// any cluster.
    fn overlaps(&self, other: &Self, project: &str) -> bool {
        self.stack.as_deref().unwrap_or(project) == other.stack.as_deref().unwrap_or(project)
            && self.cluster.as_ref().zip(other.cluster.as_ref()).is_none_or(|(own, its)| own == its)
    }
}

/// Returns the valid targets, and reports the invalid ones. `project` is the name of the project.
pub(crate) fn read(section: Option<&Node>, project: &str) -> Vec<Target> {
    let entries = section.and_then(|node| node.reported(node.entries())).unwrap_or_default();
    let mut all = Vec::<Target>::new();
    let mut default = None;
    for &(name, node) in &entries {
        if all.len() == TARGETS_MAX {
            node.refuse(format!("a project has at most {TARGETS_MAX} targets"));
            break;
        }
        if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter)) {
            node.refuse("the name of a target has only letters, digits, `-`, `_` and `.`");
            continue;
        }
        let target = Fields::whole(node, |fields| Target {
            name: name.to_owned(),
            place: node.place(),
            cluster: fields.with("cluster", filled),
            stack: fields.with("stack", filled),
            env_file: fields.with("env_file", Node::path),
            is_default: fields.with("default", flag).unwrap_or(entries.len() == 1),
        });
        let Some(target) = node.reported(target) else { continue };
        if target.is_default
            && let Some(other) = default.replace(name)
        {
            node.refuse(format!(
                "`{other}` is the default too: only one target can be the default"
            ));
        }
        if let Some(other) = all.iter().find(|other| other.overlaps(&target, project)) {
            let other = &other.name;
            node.refuse(format!(
                "this target would overwrite `{other}`: give each target its own `stack` or \
                 `cluster`"
            ));
        }
        all.push(target);
    }
    all
}

/// Reads a name, and refuses an empty one, so that a variable that somebody forgot to set does not
/// send a release elsewhere.
fn filled(node: &Node) -> Result<String> {
    match node.name()? {
        "" => Err(node.error("it is empty: write a name, or set its variable")),
        name if name.contains(char::is_control) => Err(node.expected("a name")),
        name => Ok(name.to_owned()),
    }
}
