//! Sends a long stream of bytes as its differences from the last one. It serves the contexts of
//! builds.
//!
//! The sender cuts the stream into chunks at places that the content chooses (FastCDC), so an
//! insertion changes only the chunks around it. The receiver keeps the last stream as a [`Base`],
//! and tells the fingerprints of its chunks. The [`Encoder`] names the chunks that the base has,
//! and sends the others. [`apply()`] puts the stream together, as a file that can be the next base.
//!
//! # Invariants
//!
//! * The result has exactly the sender's bytes, or there is an error. Each chunk of a base is
//!   checked when it is used, so a base needs no sync, and may be replaced or removed at any time.
//! * A delta is treated as hostile. No length in it decides how much memory is taken.
#![forbid(unsafe_code)]

mod apply;
mod base;
mod encoder;
mod format;

pub use apply::{Applied, DeltaError, apply};
pub use base::Base;
pub use encoder::Encoder;

#[cfg(test)]
mod tests;
