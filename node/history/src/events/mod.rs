//! The node's journal of events. See docs/reference/history.md.
//!
//! The journal never contains program arguments, environment variables or error messages, because
//! those may include a password.

mod journal;
mod node_events;
mod query;
mod quota;
mod record;

pub use journal::{Frames, Journal};
pub use node_events::NodeEvents;
pub use query::{Frame, Query, node_of};
pub use record::Record;
