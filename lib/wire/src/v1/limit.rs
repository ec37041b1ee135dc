//! A caller gives up rights for one request, because it asks for somebody whom it trusts less.

use crate::define::with_schema::words;

/// Holds a [`Limit`], on any route. The daemon repeats it in its answer: one that does not has
/// ignored it.
pub const LIMIT_HEADER: &str = "shoal-limit";

words! {
    /// With either, the routes that hand out secrets are refused.
    pub enum Limit {
        NoSecrets = "no-secrets",
        /// The routes that need the permission `write` are refused too.
        ReadOnly = "read-only",
    }
}
