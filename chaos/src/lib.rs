//! Deterministic simulation: a whole cluster in one process, from one seed.
//!
//! The nodes' lifecycle, managers and agents are the real ones, and so are keys, certificates and
//! their files. These parts are replaced by fakes: the disks of Raft and the agent ([`MemoryDisk`],
//! [`RecordDisk`]), the network ([`SimulatedLink`] over turmoil's TCP), the clocks
//! ([`SimulatedClock`]), the containers ([`FakeEngine`]) and the overlay ([`FakeOverlay`]). The
//! nodes' part in operations on volumes is simulated too, by the rules of
//! [`shoal_volumes::orders`]. Nothing here starts a thread or asks the machine for the time.
//!
//! * [`small`]: short schedules of operations and faults on a small cluster, checked against the
//!   guarantees. They run on `hosts` and `wires`, because turmoil can't pause a host, and their
//!   containers run a `program`.
//! * [`simulate`]: the large scenario on ten nodes: seeded faults, then healing, then a check that
//!   everything has recovered.
//! * [`simulate_console`]: machines are cloned, and their disks are reverted to snapshots.
//! * [`simulate_days`]: a year without faults, in which nothing may grow or expire.
//! * [`simulate_wrong_clocks`]: releases during which clocks jump by a day.
//! * [`World`]: the state that outlives a crash, and outside observations of it.
//! * [`checks`]: conditions that must hold at every instant, or at the end.
//! * [`Milestone`]: what every large run must reach.
//!
//! `client` changes services and their routes, and `operator` changes nodes. `stacks`,
//! `rebalancing`, `ingress_nodes` and `volumes` each contain the users and the checks for their
//! part, and `routes` checks what the ingress nodes know. `damage` damages a manager's log, and
//! checks that it is replaced.
#![forbid(unsafe_code)]

mod api;
mod catalog;
pub mod checks;
mod client;
mod clock;
mod console;
mod damage;
mod disk;
mod engine;
mod faults;
mod hosts;
mod ingress_nodes;
mod machine;
mod milestone;
mod network;
mod node;
mod operator;
mod overlay;
mod program;
mod rebalancing;
mod register;
mod routes;
mod simulation;
pub mod small;
mod specs;
mod stacks;
mod trace;
mod volume_disk;
mod volumes;
mod wires;
mod world;
mod year;

pub use clock::{SeededIds, SimulatedClock};
pub use console::simulate_console;
pub use disk::{MemoryDisk, RecordDisk};
pub use engine::{Container, Ending, FakeEngine};
pub use milestone::Milestone;
pub use network::{CONTROL_PORT, SimulatedLink};
pub use overlay::FakeOverlay;
pub use register::Register;
pub use simulation::{Failure, Summary, simulate};
pub use trace::Trace;
pub use world::{CANDIDATES, NODES, World};
pub use year::{simulate_days, simulate_wrong_clocks};
