//! The JSON that clients and the daemon exchange, described once for both.
//!
//! This crate has only shapes. It knows neither the engine nor the store, and does no I/O.

#![forbid(unsafe_code)]

mod define;
pub mod docker;
pub mod go;
pub mod v1;

pub use define::{UnknownWord, Word};
