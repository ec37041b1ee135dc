//! Lets a caller drop rights for one request, because it acts on behalf of a less trusted party.

use crate::define::with_schema::words;

/// The header that carries a [`Limit`], on any route. The daemon echoes it in its response. If the
/// response lacks it, the daemon has ignored the limit.
pub const LIMIT_HEADER: &str = "shoal-limit";

words! {
    /// A restriction on one request. Both variants reject the routes that return secrets.
    pub enum Limit {
        NoSecrets = "no-secrets",
        /// The routes that need the permission `write` are refused too.
        ReadOnly = "read-only",
    }
}
