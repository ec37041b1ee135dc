//! Deterministic simulation: three managers and ten agents in one process, from one seed.
//!
//! The nodes' lifecycle, managers and agents are the real ones, and so are keys, certificates and their files. The fakes
//! are the seams: the disks of Raft and the agent ([`MemoryDisk`], [`RecordDisk`]), the network ([`SimulatedLink`] over
//! turmoil's TCP), the clocks ([`SimulatedClock`]), the containers ([`FakeEngine`]) and the overlay ([`FakeOverlay`]).
//! Nothing here starts a thread or asks the machine for the time.
//!
//! * [`simulate`]: one run: seeded faults, then healing, then a check that everything has recovered.
//! * [`World`]: the state that outlives a crash, and outside observations of it.
//! * [`checks`]: conditions that must hold at every instant, or at the end.
#![forbid(unsafe_code)]

pub mod checks;
mod client;
mod clock;
mod disk;
mod engine;
mod faults;
mod machine;
mod network;
mod node;
mod operator;
mod overlay;
mod register;
mod simulation;
mod trace;
mod world;

pub use clock::{SeededIds, SimulatedClock};
pub use disk::{MemoryDisk, RecordDisk};
pub use engine::{Container, Ending, FakeEngine};
pub use network::{CONTROL_PORT, SimulatedLink};
pub use overlay::FakeOverlay;
pub use register::Register;
pub use simulation::{Failure, Summary, simulate};
pub use trace::Trace;
pub use world::{CANDIDATES, NODES, World};
