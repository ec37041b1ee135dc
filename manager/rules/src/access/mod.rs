//! Authorisation rules for callers who are not admins. See docs/explanations/access.md.
//!
//! Every non-admin request goes through a [`Gate`]:
//!
//! 1. `request` classifies the request, finds the stacks of its objects, and checks the caller's
//!    role in them. `objects`, `stacks` and `volumes` implement the details, and `spec` checks each
//!    spec against an allowlist.
//! 2. The handler computes the changes. If it works from a newer state, admission is repeated
//!    against that state.
//! 3. `writes` checks that the entry touches only objects of the caller's stacks.
//! 4. `answer` filters the frames, `views` each object in them, and `texts` the errors and
//!    warnings.
//!
//! `later` checks the specs that the leader activates on a deployer's behalf, at the time of
//! activation.
//!
//! An object that the caller may not see appears not to exist: `Sight` reports it as unknown.

mod answer;
pub mod backup_keys;
pub(crate) mod exception_users;
pub mod exceptions;
mod gate;
pub mod identities;
pub mod images;
mod later;
pub mod login_providers;
mod objects;
pub mod port;
pub mod quotas;
mod request;
mod sight;
mod spec;
mod stacks;
mod texts;
mod views;
mod volumes;
mod writes;

pub use answer::event;
pub use gate::Gate;
pub use later::Later;
pub(crate) use objects::refuse_shared_secret;
pub use sight::Sight;
pub(crate) use spec::{
    beyond_deployer, has_deployers, is_confined, is_locked, is_privileged, privileged,
};
pub use spec::{drop_void_stamps, locked_stacks};
pub(crate) use stacks::no_versions;
pub use texts::{concerns, worded_for};
pub use views::certificate;
