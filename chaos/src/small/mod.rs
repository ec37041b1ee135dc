//! Small schedules: a few operations and faults on a small cluster, checked against the guarantees
//! of [`shoal_guarantees`].
//!
//! * A [`Schedule`] is plain data. [`draw()`] makes one from a seed, and [`shrink()`] simplifies
//!   one that fails.
//! * [`run()`] plays it on the real daemons, heals all faults, and waits for convergence. In a run,
//!   `user` sends the operations, `injector` has the faults, and `triggers` times both.
//! * `observer` tells the guarantees what really runs, `contact` which nodes have faults, and
//!   `traffic` which tasks get connections and requests.
//! * A [`Report`] has the violations of one run, and [`Coverage`] counts what a search has reached.

mod contact;
mod coverage;
mod draw;
mod injector;
mod observer;
mod report;
mod run;
mod schedule;
mod shrink;
mod traffic;
mod triggers;
mod user;

pub use coverage::{Coverage, Reached};
pub use draw::draw;
pub use report::{Breach, Report};
pub use run::run;
pub use schedule::Schedule;
pub use shrink::shrink;
