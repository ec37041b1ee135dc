//! The access port: TLS, a login for each request, and bounds for unauthenticated clients. See
//! docs/reference/access-port.md.
//!
//! * `setup` is what the port needs from the daemon.
//! * `supervisor` makes the listener follow the cluster's settings.
//! * `listener` accepts connections and ends their TLS, on a thread of its own. `tls` chooses the
//!   certificate.
//! * `requests` authenticates each request, and passes it to the API or to the dashboard.
//!   `attempts` limits logins.
//! * `peer` remembers what a connection has logged in with, so that it is cut when that no longer
//!   holds.
//!
//! *Invariants:* every connection passes through a relay in this process, so cutting the relay ends
//! whatever it carries, and nothing outlives the daemon. An unauthenticated client gets one answer
//! for each connection, which does not name the version.

mod attempts;
mod listener;
mod peer;
mod requests;
mod setup;
mod supervisor;
mod tls;

pub use setup::{PortOps, PortOptions, PortSetup, ServePage};
pub(crate) use supervisor::serve;
