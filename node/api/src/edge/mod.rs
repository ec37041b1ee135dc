//! Where requests enter: who is calling, which permission a route needs, and what a reader may see.
//!
//! A listener yields a connection with its [`crate::caller::Caller`]. The route table checks the caller's permission before a
//! handler sees the request. Handlers make no decisions about access.

pub(crate) mod listener;
pub(crate) mod openapi;
mod peer;
pub(crate) mod redact;
pub(crate) mod table;
pub(crate) mod tunnel;
pub(crate) mod v1;
