//! Exceptions: permissions that admins grant to stacks, beyond what every deployer may set. See
//! docs/reference/deployers.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const ALLOWANCES: Endpoint<Vec<Allowance>> = Endpoint::new(
    Method::Get,
    "/allowances",
    "Lists the exceptions that admins have granted to stacks.",
);

pub const CHANGE_ALLOWANCE: Endpoint<ChangedAllowance, (), AllowanceChange> = Endpoint::new(
    Method::Post,
    "/allowances",
    "Grants or revokes exceptions, which let the deployers of some stacks use resources outside \
     of those stacks.",
);

words! {
    /// The kind of resource that an exception covers.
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
    /// The exceptions that an admin has granted to some stacks.
    pub struct Allowance {
        /// The name of a stack, or a prefix followed by `*`.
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

    /// A change to the exceptions of some stacks.
    pub struct AllowanceChange {
        /// The name of a stack, or a prefix followed by `*`.
        stacks: String,
        /// The entries to add. Each replaces an existing entry of the same kind and name.
        allow: Vec<Allowed>,
        /// The entries to remove. They are matched only by kind and name.
        disallow: Vec<Allowed>,
    }

    /// The response to a change of exceptions, with notices for the admin.
    pub struct ChangedAllowance {
        warnings: Vec<String>,
    }
}
