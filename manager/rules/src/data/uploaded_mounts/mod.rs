//! What tasks write to their nodes' copies of uploaded bind mounts. See
//! docs/reference/bind-mounts.md.
//!
//! * `scan`: what the leader asks the nodes about the copies, and what it stores of the answers.
//! * `placement`: how tasks get to the node of a written copy.
//! * `review`: whether a version of a stack may leave a written copy behind.
//! * `rights`: whether a service with an admin's rights may get a copy.
//! * `report`: what users are told about such copies.

pub mod placement;
pub mod report;
pub mod review;
pub mod rights;
pub mod scan;
