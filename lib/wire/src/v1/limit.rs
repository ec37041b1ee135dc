//! Lets a caller drop rights for one request, because it acts on behalf of a less trusted party.

use crate::define::with_schema::words;

/// Holds a [`Limit`], on any route. The daemon repeats it in its response. A daemon that does not
/// repeat it has ignored it.
pub const LIMIT_HEADER: &str = "shoal-limit";

words! {
    /// With either limit, the routes that hand out secrets are refused.
    pub enum Limit {
        NoSecrets = "no-secrets",
        /// The routes that need the permission `write` are refused too.
        ReadOnly = "read-only",
    }
}
