//! The affinity rules that apply to a service, and which nodes they count as one location.

use shoal_model::spec::placement::{Affinity, AffinityKind};
use shoal_model::{Node, NodeId, ServiceId};

/// An affinity from one service's point of view: either the service's own affinity, or another
/// service's affinity that refers to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relation {
    pub affinity: Affinity,
    /// The name of the other service, if the affinity is that service's.
    pub declared_by: Option<String>,
    /// The other service, if it exists.
    pub other: Option<ServiceId>,
}

/// A set of nodes that an affinity treats as one location.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityDomain {
    Node(NodeId),
    /// All nodes with this value of the label.
    Label(String),
}

impl Relation {
    /// The name of the other service, whichever of the two has declared the affinity.
    pub fn other_name(&self) -> &str {
        self.declared_by.as_ref().unwrap_or(&self.affinity.service)
    }

    /// Whether the affinity is `--near`. If not, it is `--apart`.
    pub fn is_near(&self) -> bool {
        self.affinity.kind == AffinityKind::Near
    }

    /// Whether this is a hard rule, so that a task stays pending rather than violating it.
    pub const fn is_rule(&self) -> bool {
        !self.affinity.is_preference
    }

    /// Returns the affinity domain that the node belongs to. The location of nodes without the
    /// label is unknown, so they count neither as near each other nor as apart.
    pub fn place_of(&self, node: &Node) -> AffinityDomain {
        let Some(label) = &self.affinity.label else { return AffinityDomain::Node(node.id) };
        match node.spec.labels.get(label) {
            None if self.is_near() => AffinityDomain::Node(node.id),
            value => AffinityDomain::Label(value.cloned().unwrap_or_default()),
        }
    }

    /// Whether the tasks on this node count for affinities. Tasks on a lost node do not, because
    /// they would attract other tasks for nothing, and repel their own replacements.
    pub fn counts(node: &Node) -> bool {
        !node.is_down() && !node.is_shutting_down()
    }
}

/// Formats the relation as `` `--apart db` ``, or as `` `--apart db` of `web` `` if another service
/// declared it.
impl std::fmt::Display for Relation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}`", self.affinity)?;
        self.declared_by.iter().try_for_each(|name| write!(f, " of `{name}`"))
    }
}
