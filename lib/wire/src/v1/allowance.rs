//! What admins allow stacks beyond what every deployer may set. See docs/reference/deployers.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const ALLOWANCES: Endpoint<Vec<Allowance>> =
    Endpoint::new(Method::Get, "/allowances", "Lists what admins have allowed stacks.");

pub const CHANGE_ALLOWANCE: Endpoint<ChangedAllowance, (), AllowanceChange> = Endpoint::new(
    Method::Post,
    "/allowances",
    "Allows the deployers of some stacks to use things that are not theirs, or takes that back.",
);

words! {
    /// What kind of thing a stack is allowed.
    pub enum AllowedKind {
        Bind = "bind",
        Network = "network",
        Secret = "secret",
        Config = "config",
        Volume = "volume",
        ForwardAuth = "forward_auth",
        Image = "image",
        Backup = "backup",
    }
}

objects! {
    /// What some stacks are allowed.
    pub struct Allowance {
        /// The name of a stack, or the beginning of names followed by `*`.
        stacks: String,
        allowed: Vec<Allowed>,
    }

    /// One thing that a stack may use.
    pub struct Allowed {
        kind: AllowedKind,
        /// The path of a bind, the location of backups, a pattern for images, or the name of an
        /// object.
        name: String,
        /// Only for a bind.
        read_only: bool,
        /// Only for backups: a secret that the stack may name for them, and can't read.
        secret: Option<String>,
    }

    /// A change of what some stacks are allowed.
    pub struct AllowanceChange {
        /// The name of a stack, or the beginning of names followed by `*`.
        stacks: String,
        /// Each replaces an entry of the same kind and name.
        allow: Vec<Allowed>,
        /// Only their kinds and names count.
        disallow: Vec<Allowed>,
    }

    /// What the admin should know about a change that was made.
    pub struct ChangedAllowance {
        warnings: Vec<String>,
    }
}
