//! The store's side of passing images between nodes: offering images, and receiving them in pieces.
//!
//! *Absent:* nodes, and any trust in the source. Documents and layers are checked against the
//! digest that was asked for.

mod holdings;
mod outline;
mod step;
mod take;

pub use holdings::Inventory;
pub use outline::{Outline, Purpose, Upstream};
pub use step::{Step, StepLookup};
pub use take::{Intake, Naming, Part, TakeError};
