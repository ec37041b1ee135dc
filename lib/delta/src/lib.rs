//! Sends a long byte stream as a delta against the previous stream. Used for build contexts.
//!
//! The sender splits the stream with content-defined chunking (FastCDC), so an insertion changes
//! only the chunks around it. The receiver keeps the previous stream as a [`Base`], and sends the
//! fingerprints of its chunks. The [`Encoder`] refers to the chunks that the base has, and sends
//! the others. [`apply()`] reassembles the stream, as a file that can be the next base.
//!
//! # Invariants
//!
//! * The result has exactly the sender's bytes, or there is an error. Each chunk of a base is
//!   checked when it is used, so a base needs no sync, and may be replaced or removed at any time.
//! * A delta is treated as hostile. No length field in it controls how much memory is allocated.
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
