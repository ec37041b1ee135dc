//! Runs the leader's loops. A loop brings its decisions, and everything that loops have in common
//! is here.
//!
//! * [`while_leading`] starts work when this manager becomes the leader, and cancels it when the
//!   term ends.
//! * [`run`] drives one [`Reconciler`]. It follows the store, proposes what the loop has planned,
//!   retries, and has the loop look at everything again every [`FULL_PASS_PERIOD`].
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
