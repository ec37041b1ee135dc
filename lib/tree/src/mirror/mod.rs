//! Makes one tree equal to another that a hostile task changes meanwhile, on this machine
//! ([`Local`]) or over a stream ([`Sender`], [`Receiver`]).
//!
//! The work is done in passes. Early ones carry the bulk while the task runs. The last one needs a
//! tree that stands still, is exact, and reads only the files that have changed since the pass
//! before. Owners, modes, modification times, hard links, holes, special files and extended
//! attributes arrive, those of the root too.
//!
//! No link is ever followed and no mount is entered, on either side. Nobody else may write to the
//! destination.
//!
//! A caller can act on these kinds of error: `TimedOut` for the deadline, `StorageFull`,
//! `Unsupported` for a tree that no pass can copy, and `InvalidData` for a peer that breaks the
//! rules. After any error the destination is incomplete, and the next pass repairs it.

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
