//! The shared vocabulary of Shoal: ids, specs, objects, task states, Raft commands, the messages
//! between nodes, and the codec.
//!
//! Everything here is plain data that `serde` can encode, together with the rules that follow from
//! the data alone, such as which task state may follow which.
//!
//! # Modules
//!
//! | module | what it holds |
//! |---|---|
//! | [`codec`] | the only binary codec: bincode, with tags for fields that were added later |
//! | [`primitives`] | ids, times, labels and other small values |
//! | [`rpc`] | the remote calls, and who may make each |
//! | [`image`] | image references and digests |
//! | [`route`] | routes, their options, and what proxies are sent and report |
//! | [`storage`] | the settings and records of backups, standby copies and bind mounts |
//! | [`spec`] | what a user declares about a service |
//! | [`cluster`], [`service`], [`task`], [`network`], [`volume`], [`secret`], [`stack`] | objects |
//! | [`ingress`] | the ingress nodes in service, certificates, DNS names and floating IPs |
//! | [`access`] | roles, grants, identities and their credentials |
//! | [`monitoring`] | conditions, alerts and events |
//! | [`store`] | the list of object kinds, and the entries of the Raft log |
//! | [`messages`] | the messages between the managers and the nodes |
//! | [`control`] | users' requests, their responses, and the redaction of passwords in those |
//!
//! Signals, capabilities, sysctls, ulimits, image references and platforms are parsed only here, so
//! managers, nodes and the client always agree on their meaning.
//!
//! # What it never does
//!
//! This crate does no I/O, reads no clock and generates no random numbers: the caller that creates
//! an object passes in the time and the id. It uses no floating-point numbers and no hash-ordered
//! maps, because all managers must produce identical bytes.
//!
//! # Invariants
//!
//! * The only table of who may call which method is in `rpc`.
//! * A new variant is appended to its enum, because the codec stores a variant's position.
//! * Each kind of id has a type of its own, and is never a string.
//! * Only `template` expands placeholders, and one budget covers a whole spec. `go_template` counts
//!   every step of a template against that budget.
#![forbid(unsafe_code)]

pub mod access;
pub mod cluster;
pub mod codec;
pub mod control;
pub mod image;
pub mod ingress;
pub mod messages;
pub mod monitoring;
pub mod network;
pub mod primitives;
pub mod route;
pub mod rpc;
pub mod secret;
pub mod service;
pub mod spec;
pub mod stack;
pub mod storage;
pub mod store;
pub mod task;
pub mod testing;
pub mod volume;

pub use cluster::node::{Availability, Node, NodeDescription, NodeSpec, NodeState, NodeStatus};
pub use cluster::{Cluster, ClusterSpec};
pub use codec::opaque::Opaque;
pub use messages::netstate::NetState;
pub use network::{AddressLease, Attachment, Endpoint, Network, NetworkSpec};
pub use primitives::author::Author;
pub use primitives::id::{CertificateId, CredentialId, IdentityId};
pub use primitives::id::{
    ClusterId, ContainerId, DeploymentId, NetworkId, NodeId, OperationId, RaftNodeId, SecretId,
    ServiceId, SessionId, StackId, TaskId, VolumeId,
};
pub use primitives::meta::{Labels, Meta, Version};
pub use primitives::recorded_stack::{RecordedStack, is_named_after};
pub use primitives::resources::Resources;
pub use primitives::role::NodeRole;
pub use primitives::time::Timestamp;
pub use secret::Secret;
pub use service::Service;
pub use spec::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec};
pub use task::{Task, TaskState, TaskStatus};
pub use volume::Volume;

/// The value of `Version` and `ServerVersion`: the release of Docker whose behaviour clients may
/// expect. Tools compare these numbers, and some refuse a text with a second version in it.
pub const SERVER_VERSION: &str = "29.0.0+shoal";
