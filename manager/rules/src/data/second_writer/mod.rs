//! Refuses to go from one writer to two until the user marks the data as shared. Shoal can't always
//! distinguish uploaded files from a database, and a second server on the same files destroys a
//! database. See docs/reference/volumes.md, "Writers".
//!
//! Only requests are checked, and a version of a stack as a whole, so nothing that runs is ever
//! stopped by this rule. The limit that a user can set on a volume is in `volumes::writers`.
//!
//! * `data`: the volumes and paths that a spec writes, and what is known about them.
//! * `step`: which changes add a writer.

mod data;
mod step;
#[cfg(test)]
mod tests;

pub(crate) use step::SpecChange;
