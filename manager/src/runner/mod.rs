//! Runs the leader's control loops. Each loop implements only its decisions; the code that all
//! loops share is here.
//!
//! * [`while_leading`] starts work when this manager becomes the leader, and cancels it when the
//!   term ends.
//! * [`run`] drives one [`Reconciler`]. It watches the store, proposes what the loop has planned,
//!   retries, and triggers a full pass every [`FULL_PASS_PERIOD`].
//! * [`Jobs`] holds the slow work of a loop, such as a request to another server, so that no pass
//!   waits for it.

mod jobs;
mod reconciler;
mod term;
#[cfg(test)]
mod tests;

pub(crate) use jobs::Jobs;
pub(crate) use reconciler::run;
pub use reconciler::{FULL_PASS_PERIOD, Reconciler};
pub(crate) use term::{once_reached, while_leading};
