//! Roles, and the grants that give them.

use super::pattern::{GrantError, HostPattern, PortRange, StackPattern, quoted};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A level of permission in a stack. Each role includes the permissions of the roles listed before
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Can read state and logs, but not environment variables.
    Viewer,
    /// Can change its stacks and exec into their containers, and so has access to their secrets.
    Deployer,
    /// Has root access to every node.
    Admin,
}

impl Role {
    /// The role's name as users write it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let mut roles = [Self::Viewer, Self::Deployer, Self::Admin].into_iter();
        roles.find(|role| role.as_str() == text).ok_or_else(|| GrantError::Role(quoted(text)))
    }
}

/// A role in some stacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub role: Role,
    /// Empty for an admin, whose role applies to all stacks.
    pub stacks: Vec<StackPattern>,
    /// The host names that the routes of the granted stacks may claim. Only a deployer has any.
    pub hosts: Vec<HostPattern>,
    /// The ports that the services of the granted stacks may publish. Only a deployer has any.
    pub ports: Vec<PortRange>,
}

impl Grant {
    /// A grant without host names and ports.
    pub const fn new(role: Role, stacks: Vec<StackPattern>) -> Self {
        Self { role, stacks, hosts: Vec::new(), ports: Vec::new() }
    }

    /// Whether the grant applies to the stack with this name.
    pub fn covers(&self, stack: &str) -> bool {
        self.role == Role::Admin || self.stacks.iter().any(|pattern| pattern.matches(stack))
    }
}

/// A change of an identity's grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantChange {
    /// Adds the host names and ports to an existing grant with the same role and stacks. If there
    /// is no such grant, adds this one.
    Add(Grant),
    /// Edits the grants that have this role and name these stacks. If host names or ports are
    /// given, only those are removed. Otherwise the given stacks are removed, or the whole grants
    /// if no stacks are given.
    Remove {
        /// `None` matches grants of any role.
        role: Option<Role>,
        /// An empty list matches grants for any stacks.
        stacks: Vec<StackPattern>,
        hosts: Vec<HostPattern>,
        ports: Vec<PortRange>,
    },
}
