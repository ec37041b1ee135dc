//! Tracks the changes that tasks make to their nodes' copies of uploaded bind mounts. See
//! docs/reference/bind-mounts.md.
//!
//! * `scan`: the leader's queries to nodes about their copies, and what it stores from the
//!   responses.
//! * `placement`: how tasks are placed on the node with a modified copy.
//! * `review`: whether a stack version may abandon a modified copy.
//! * `rights`: whether a service with an admin's rights may get a copy.
//! * `report`: what users are told about such copies.

pub mod placement;
pub mod report;
pub mod review;
pub mod rights;
pub mod scan;
