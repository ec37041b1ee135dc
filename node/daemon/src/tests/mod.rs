//! The lifecycle's transitions, with real managers, agents, files and QUIC on loopback, but without
//! containers.

mod crashes;
mod host;
mod machine;
mod transitions;
