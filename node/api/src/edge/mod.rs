//! The entry point for requests: authenticates callers, checks each route's permission, and redacts
//! responses for read-only callers.
//!
//! A listener yields a connection with its [`crate::caller::Caller`]. The route table checks the
//! caller's permission before a handler sees the request. The leader authorizes access to cluster
//! objects. A handler that queries a node or the engine directly must itself restrict the response
//! to the stacks that the caller may see.

pub(crate) mod exchange;
mod json_bounds;
pub(crate) mod listener;
pub(crate) mod openapi;
mod peer;
pub(crate) mod port;
pub(crate) mod redact;
pub(crate) mod table;
mod tls_relay;
pub(crate) mod tunnel;
pub(crate) mod v1;
mod way_out;
