//! The store's side of transferring images between nodes: offering images, and receiving them in
//! chunks.
//!
//! This module knows nothing of nodes, and never trusts the source. Documents and layers are
//! checked against the requested digest.

mod holdings;
mod outline;
mod step;
mod take;

pub use holdings::Inventory;
pub use outline::{Outline, Purpose, Upstream};
pub use step::{Step, StepLookup};
pub use take::{Intake, Naming, Part, TakeError};
