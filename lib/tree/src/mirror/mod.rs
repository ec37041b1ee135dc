//! Mirrors a directory tree while an untrusted task may be changing it, either on this machine
//! ([`Local`]) or over a stream ([`Sender`], [`Receiver`]).
//!
//! The work is done in passes. Early passes copy most of the data while the task runs. The last
//! pass requires that the source no longer changes. It produces an exact copy, and reads only the
//! files that changed since the previous pass. Owners, modes, modification times, hard links,
//! holes, special files and extended attributes are preserved, including those of the root.
//!
//! No link is ever followed and no mount is entered, on either side. Nobody else may write to the
//! destination.
//!
//! A caller can act on these error kinds: `TimedOut` for the deadline, `StorageFull`, `Unsupported`
//! for a tree that no pass can copy, and `InvalidData` for a peer that violates the protocol. After
//! any error the destination is incomplete, and the next pass repairs it.

mod attributes;
mod files;
mod known;
mod local;
mod pass;
mod reader;
mod remote;
mod step;
#[cfg(test)]
mod tests;
mod wire;
mod writer;

pub use local::Local;
pub use pass::{Limits, Pass, Summary};
pub use remote::{Receiver, Sender};
pub use wire::Stream;
