//! The stack that an object belongs to, as the store has recorded it.

use crate::Labels;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Docker's label with the name of a stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The stack of a service, task, network, secret or volume. It decides who may see and change the
/// object.
///
/// Docker's label only requests a stack. The store records the stack when the object is created,
/// and no update can change it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RecordedStack {
    /// The object is not stored yet, or the cluster is below feature level 9. Until a stack is
    /// recorded, the object's label determines its stack.
    #[default]
    Pending,
    /// The object belongs to no stack.
    Outside,
    /// The object belongs to the stack of this name.
    In(Arc<str>),
}

impl RecordedStack {
    /// Creates the record for an object that belongs to `stack`, or to no stack if it is `None`.
    pub fn of(stack: Option<&str>) -> Self {
        stack.map_or(Self::Outside, |name| Self::In(name.into()))
    }

    /// Returns the stack that Docker's stack label requests.
    pub fn asked_by(labels: &Labels) -> Option<&str> {
        labels.get(STACK_LABEL).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns the name of the object's stack. While no stack is recorded yet, the name is read
    /// from `labels`, the object's labels.
    pub fn name<'a>(&'a self, labels: &'a Labels) -> Option<&'a str> {
        match self {
            Self::Pending => Self::asked_by(labels),
            Self::Outside => None,
            Self::In(name) => Some(name),
        }
    }
}

/// Whether `name` has the form `STACK_NAME`, which a stack uses for the names of its objects.
pub fn is_named_after(name: &str, stack: &str) -> bool {
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}
