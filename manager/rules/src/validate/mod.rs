//! Validation of user requests. Every refusal names the field as Docker's API does, the value, and
//! the fix.

mod alert;
mod automation;
mod cluster;
mod container;
pub(crate) mod implied_job;
mod mounts;
mod names;
mod network;
mod node;
mod placement;
mod ports;
pub mod preview;
mod route;
mod route_options;
mod secret;
mod service;
#[cfg(test)]
mod tests;
mod traefik;
mod volume;

pub(crate) use alert::audit_receiver;
pub use alert::{receiver, silence};
pub use cluster::cluster;
pub(crate) use container::container;
pub(crate) use names::{network_name, service_name, volume_name};
pub use network::{attachment, network};
pub use node::node;
pub(crate) use placement::near_rules;
pub(crate) use route::{route_page, routes};
pub(crate) use secret::{secret, task_files};
pub use service::service;
pub use traefik::traefik_settings;
pub(crate) use traefik::{label_conflicts, traefik_file, traefik_labels};
pub use volume::snapshot;
pub(crate) use volume::{
    backup_choice, check_period, declared_repositories, repository, volume_policy,
};

use shoal_model::Labels;
use shoal_model::rpc::{ErrorCode, RpcError};

/// Maximum number of tasks of one service.
pub const REPLICAS_MAX: u64 = 100_000;

/// Longest duration of a spec, in nanoseconds: 365 days.
pub(crate) const DURATION_NS_MAX: u64 = 365 * 24 * 3600 * 1_000_000_000;

/// Maximum number of entries of one list in a spec.
pub(crate) const LIST_ENTRIES_MAX: usize = 1_000;

/// Maximum number of labels of one object.
pub(crate) const LABELS_MAX: usize = 1_000;

/// The reason a spec is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}`: {problem}")]
pub struct Invalid {
    /// The field, as Docker's API names it.
    pub field: String,
    /// The value, what is wrong with it, and what would be right.
    pub problem: String,
}

impl Invalid {
    fn new(field: impl Into<String>, problem: impl ToString) -> Self {
        Self { field: field.into(), problem: problem.to_string() }
    }
}

impl From<Invalid> for RpcError {
    fn from(invalid: Invalid) -> Self {
        Self::new(ErrorCode::InvalidArgument, invalid.to_string())
    }
}

impl From<Invalid> for super::Failure {
    fn from(invalid: Invalid) -> Self {
        RpcError::from(invalid).into()
    }
}

fn ensure(holds: bool, field: &str, problem: impl FnOnce() -> String) -> Result<(), Invalid> {
    if holds {
        return Ok(());
    }
    Err(Invalid::new(field, problem()))
}

fn duration(field: &str, nanoseconds: u64) -> Result<(), Invalid> {
    ensure(nanoseconds <= DURATION_NS_MAX, field, || {
        format!("{nanoseconds} ns is too long: the maximum is 365 days")
    })
}

fn list_bound<T>(field: &str, list: &[T]) -> Result<(), Invalid> {
    ensure(list.len() <= LIST_ENTRIES_MAX, field, || {
        format!("{} entries: at most {LIST_ENTRIES_MAX} are allowed", list.len())
    })
}

fn labels(field: &str, labels: &Labels) -> Result<(), Invalid> {
    ensure(labels.len() <= LABELS_MAX, field, || {
        format!("{} labels: at most {LABELS_MAX} are allowed", labels.len())
    })?;
    ensure(!labels.contains_key(""), field, || {
        "a label has an empty key: use `KEY=VALUE`".to_owned()
    })
}

fn no_nul(field: &str, text: &str) -> Result<(), Invalid> {
    ensure(!text.contains('\0'), field, || {
        "the text contains a NUL character: remove it".to_owned()
    })
}
