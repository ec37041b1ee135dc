//! Fast failure detection: finds peers in the mesh that do not answer.
//!
//! Suspicion is local to this node. It is never passed to another node; it only takes the suspect's
//! tasks out of this node's virtual IPs and names until the suspect answers again
//! ([`Outlook::rotation`]). Nothing is moved or replaced because of it: that is for the managers,
//! which decide based on leases. [`Detector`] decides (no clock, no socket), [`Prober`] sends and
//! receives, [`Responder`] answers others and lives in the process that outlives the daemon.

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
