//! Images in a cluster, as one node sees them. See docs/explanations/images-in-a-cluster.md.
//!
//! * `board`, `uploads`, `policy`: every decision, pure.
//! * `transfer` and `sources` get an image, `serve` and `piece_store` give it, `keeper` reports to the leader and cleans up.
//! * `needs` remembers which images and volumes a local clean-up must leave alone.
//! * `steps` passes the results of build steps between trusted nodes.
//!
//! Nothing from another node is believed: only digests that came from a manager or a registry are.

mod board;
mod keeper;
mod link;
mod names;
mod needs;
mod piece_store;
mod policy;
mod serve;
mod sources;
mod spread;
mod steps;
#[cfg(test)]
mod tests;
mod transfer;
mod uploads;

pub use link::Link;
pub use policy::SpreadOptions;
pub use spread::{Pushed, Spread};
