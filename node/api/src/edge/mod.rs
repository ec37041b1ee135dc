//! Where requests enter: who is calling, which permission a route needs, and what a reader may see.
//!
//! A listener yields a connection with its [`crate::caller::Caller`]. The route table checks the
//! caller's permission before a handler sees the request. The leader decides about the objects of
//! the cluster. A handler that asks a node or the engine itself keeps the answer to the stacks that
//! the caller sees.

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
