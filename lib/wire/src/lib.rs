//! The JSON that clients and the daemon exchange: the types of Docker's Engine API ([`docker`]) and
//! of `/shoal/v1` ([`v1`]).
//!
//! The server, the client and the Compose converter all use these types, so they can't disagree
//! about a field. This crate only describes data. It knows neither the engine nor the store, and
//! does no I/O.

#![forbid(unsafe_code)]

mod define;
pub mod docker;
pub mod go;
pub mod v1;

pub use define::{UnknownWord, Word};
