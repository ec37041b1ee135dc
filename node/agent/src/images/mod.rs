//! A node's side of image distribution within a cluster. See
//! docs/explanations/images-in-a-cluster.md.
//!
//! * `board`, `uploads`, `policy`: every decision, pure.
//! * `transfer` and `sources` download an image, `serve` and `piece_store` upload it to other
//!   nodes, and `controller` reports this node's images and cleans them up.
//! * `leftovers` removes what the builds for stacks have left behind.
//! * `needs` remembers which images and volumes a local clean-up must leave alone.
//! * `steps` passes the results of build steps between trusted nodes.
//!
//! Nothing that another node sends is trusted. It is checked against digests from a manager or a
//! registry.

mod board;
mod controller;
mod leftovers;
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

pub use leftovers::StackCaches;
pub use link::Link;
pub use policy::SpreadOptions;
pub use spread::{Gathered, Pushed, Spread};
