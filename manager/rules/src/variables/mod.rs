//! The variables that the cluster stores for a stack.
//!
//! The client reads the files and fills the variables in. `taking` stores what its deployment has
//! taken, `editing` what a user sets, and `view` says what a deployer learns. `keeping` carries
//! today's values into the specs of a rollback. `record` reads and writes the store for them all.
//! `authors` keeps a deployer's value from an admin's rights.
//!
//! A value that only secrets use is kept only as a piece of their data, and never leaves the
//! managers in another way than that data does.

pub mod authors;
pub mod editing;
pub mod keeping;
pub mod record;
pub mod taking;
pub mod view;
