//! Small value types that all objects share: ids, times, labels, resources and text wrappers.

pub(crate) mod author;
pub mod error;
pub mod fencing;
pub mod id;
pub(crate) mod meta;
pub(crate) mod protocol;
pub mod quote;
pub(crate) mod recorded_stack;
pub(crate) mod redacted;
pub mod resources;
pub(crate) mod role;
pub mod schedule;
pub mod time;
pub mod zone;
