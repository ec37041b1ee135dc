//! The variables that the cluster stores for a stack.
//!
//! The client reads the files and interpolates the variables. `taking` stores the values that a
//! deployment used, and `editing` the values that a user sets. `view` decides what a deployer may
//! see. `keeping` carries the current values into the specs of a rollback. `record` reads and
//! writes the store for all of them. `authors` prevents a deployer's value from gaining an admin's
//! permissions.
//!
//! A value that only secrets use is stored only as part of their data, and leaves the managers only
//! in the same ways as that data.

pub mod authors;
pub mod editing;
pub mod keeping;
pub mod record;
pub mod taking;
pub mod view;
