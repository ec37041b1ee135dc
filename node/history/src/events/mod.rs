//! The node's journal of events. See docs/reference/history.md.
//!
//! It never holds a program's arguments, an environment or an error's text, because those may quote
//! a password.

mod journal;
mod node_events;
mod query;
mod quota;
mod record;

pub use journal::{Frames, Journal};
pub use node_events::NodeEvents;
pub use query::{Frame, Query, node_of};
pub use record::Record;
