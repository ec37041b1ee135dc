//! Fast failure detection: finds peers in the mesh that do not answer.
//!
//! Suspicion is local to this node, and is never passed to another node. Its only effect is to
//! remove the suspect's tasks from this node's virtual IPs and DNS names until the suspect responds
//! again ([`Outlook::rotation`]). It never causes a task to be moved or replaced: the managers
//! decide that, based on leases. [`Detector`] makes the decisions, without a clock or a socket.
//! [`Prober`] sends and receives probes. [`Responder`] replies to other nodes' probes, and runs in
//! the process that outlives the daemon.

mod detector;
mod packet;
mod prober;
mod responder;
mod rotation;
mod sizes;
#[cfg(test)]
mod tests;

pub use detector::{Detector, DetectorOptions, PeerProbe, Ping};
pub use packet::PROBE_PORT;
pub use prober::{Narrow, Prober, ProberOptions, Suspects};
pub use responder::{Responder, ResponderError};
pub use rotation::Outlook;
pub use sizes::SIZE_MAX;
