//! The access port: TLS, a login for each request, and bounds for unauthenticated clients. See
//! docs/reference/access-port.md.
//!
//! * `setup` is what the port needs from the daemon.
//! * `supervisor` keeps the listener in sync with the cluster's settings.
//! * `listener` accepts connections and terminates their TLS, on a dedicated thread. `tls` chooses
//!   the certificate.
//! * `requests` authenticates each request, and passes it to the API or to the dashboard.
//!   `attempts` limits logins.
//! * `peer` remembers a connection's login, so that the connection is closed when the login is no
//!   longer valid.
//!
//! *Invariants:* every connection passes through a relay in this process. Closing the relay
//! therefore ends any stream on the connection, and no stream outlives the daemon. An
//! unauthenticated client gets one response per connection, which does not reveal the version.

mod attempts;
mod listener;
mod peer;
mod requests;
mod setup;
mod supervisor;
mod tls;

pub use setup::{PortOps, PortOptions, PortSetup, ServePage};
pub(crate) use supervisor::serve;
