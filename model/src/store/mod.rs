//! The kinds of objects in the replicated store, and the Raft entries that change them.

pub mod command;
pub mod object;
