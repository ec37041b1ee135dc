//! The words of Shoal: ids, specs, objects, task states, Raft commands, wire messages, and the one codec.
//!
//! This crate never does I/O, reads a clock or draws a random number: the caller that creates an object passes in the
//! time and the id. Everything here is plain data that `serde` can move, plus the rules that are true of the data alone
//! (which state follows which, which role may call which method).
#![forbid(unsafe_code)]

pub mod alert;
mod author;
pub mod automation;
mod autoscale;
pub mod certificate;
pub mod cluster;
pub mod codec;
pub mod command;
pub mod condition;
pub mod container;
pub mod control;
pub mod device;
pub mod digest;
pub mod error;
pub mod fence;
mod go_template;
pub mod hash;
pub mod history;
pub mod id;
pub mod images;
pub mod ingress;
pub mod level;
mod meta;
pub mod mount;
pub mod netstate;
mod netstate_changes;
pub mod network;
pub mod node;
pub mod object;
mod opaque;
pub mod placement;
pub mod platform;
pub mod probe;
pub mod quote;
pub mod reach;
pub mod reference;
pub mod resources;
mod role;
pub mod route;
pub mod rpc;
pub mod schedule;
pub mod secret;
pub mod service;
pub mod session;
pub mod spec;
pub mod stack;
pub mod task;
pub mod template;
pub mod testing;
pub mod time;
pub mod traefik;
pub mod volume;
pub mod zone;

pub use author::Author;
pub use cluster::{Cluster, ClusterSpec};
pub use id::CertificateId;
pub use id::{
    ClusterId, ContainerId, DeploymentId, NetworkId, NodeId, OperationId, RaftNodeId, SecretId,
    ServiceId, SessionId, StackId, TaskId, VolumeId,
};
pub use meta::{Labels, Meta, Version};
pub use netstate::NetState;
pub use network::{AddressLease, Attachment, Endpoint, Network, NetworkSpec};
pub use node::{Availability, Node, NodeDescription, NodeSpec, NodeState, NodeStatus};
pub use opaque::Opaque;
pub use resources::Resources;
pub use role::NodeRole;
pub use secret::Secret;
pub use service::Service;
pub use spec::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec};
pub use task::{Task, TaskState, TaskStatus};
pub use time::Timestamp;
pub use volume::Volume;

/// The value of `Version` and `ServerVersion`: the release of Docker whose behaviour clients may expect. Tools compare
/// these numbers, and some refuse a text with a second version in it.
pub const SERVER_VERSION: &str = "29.0.0+shoal";
