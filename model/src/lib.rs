//! The shared vocabulary of Shoal: ids, specs, objects, task states, Raft commands, the messages
//! between nodes, and the codec.
//!
//! Everything here is plain data that `serde` can encode, together with the rules that follow from
//! the data alone, such as which task state may follow which.
//!
//! # Modules
//!
//! * `spec` holds what a user declares. `cluster`, `node`, `service`, `task`, `network`, `volume`,
//!   `secret` and `stack` hold the objects of the store.
//! * `command` holds the entries of the Raft log. `control` holds the requests of users, `session`
//!   the messages between an agent and the leader, and `netstate` and `ingress` the network state
//!   that nodes receive.
//! * `codec` is the only binary codec: bincode, with tags for fields that were added later. See
//!   docs/explanations/formats.md.
//! * `container`, `reference` and `platform` parse signals, capabilities, sysctls, ulimits, image
//!   references and platforms. Nothing else parses them, so managers, nodes and the client always
//!   agree on their meaning.
//! * `schedule` and `zone` describe when a job runs. A schedule contains the rules of its time
//!   zone, so every manager computes the same times.
//! * `route` holds routes, and `route_options` those of their options that change requests or
//!   responses.
//! * `failed_requests` has the records of requests that failed, and `path_pattern` groups paths.
//! * `lifecycle` says whether containers live as under Swarm or as under Compose.
//! * `route_defaults` says how a service is updated where its spec is silent.
//! * `entrance` holds the ingress nodes that are in service, which DNS records and floating
//!   addresses follow.
//! * `floating` has those addresses, and the orders that nodes get about them.
//! * `clones` has the records and messages about several machines with one node's key.
//! * `access` holds roles, grants, identities and their credentials.
//! * `redact` removes what may hold a password from the values that viewers and the read-only
//!   socket get.
//! * `sentence` keeps the names in a text apart from its words, so that they can be hidden.
//! * `template` expands the placeholders in a spec.
//! * `indexed_map` is the map in which a node keeps its services and tasks, so that it finds those
//!   of one change at once.
//! * `survey` holds what the leader asks proxies about failing requests, and their answers.
//!
//! # What it never does
//!
//! This crate does no I/O, reads no clock and draws no random number: whoever creates an object
//! passes in the time and the id. It uses no floating-point numbers and no maps in hash order,
//! because all managers must arrive at the same bytes.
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
pub mod alert;
pub mod audit;
mod author;
pub mod automation;
mod autoscale;
pub mod certificate;
pub mod clones;
pub mod cluster;
pub mod codec;
pub mod command;
pub mod command_line;
pub mod condition;
pub mod container;
pub mod control;
pub mod device;
pub mod digest;
pub mod dns_name;
pub mod dns_record;
pub mod entrance;
pub mod error;
pub mod event;
pub mod exposed;
pub mod failed_requests;
pub mod fence;
pub mod floating;
mod go_template;
pub mod hash;
pub mod history;
pub mod host_path;
pub mod id;
pub mod images;
pub mod indexed_map;
pub mod ingress;
pub mod ingress_check;
pub mod level;
pub mod lifecycle;
mod meta;
pub mod mount;
pub mod mount_content;
pub mod netstate;
mod netstate_changes;
pub mod network;
pub mod node;
pub mod object;
pub mod one_off;
mod opaque;
pub mod path_pattern;
pub mod placement;
pub mod platform;
pub mod probe;
pub mod project_files;
pub mod proof;
mod protocol;
pub mod query;
pub mod quote;
pub mod rank;
pub mod reach;
pub mod readings;
mod recorded_stack;
pub mod redact;
mod redacted;
pub mod reference;
pub mod registry_login;
pub mod release;
pub mod relocation;
pub mod replica_group;
pub mod request_counts;
pub mod resources;
mod role;
pub mod route;
pub mod route_defaults;
pub mod route_options;
pub mod route_probe;
pub mod rpc;
pub mod schedule;
pub mod secret;
pub mod sentence;
pub mod service;
pub mod session;
pub mod spec;
pub mod sqlite;
pub mod stack;
pub mod stack_images;
mod storage;
pub mod survey;
pub mod task;
pub mod template;
pub mod testing;
pub mod time;
pub mod traefik;
pub mod variables;
pub mod volume;
pub mod zone;

pub use author::Author;
pub use cluster::{Cluster, ClusterSpec};
pub use id::{CertificateId, CredentialId, IdentityId};
pub use id::{
    ClusterId, ContainerId, DeploymentId, NetworkId, NodeId, OperationId, RaftNodeId, SecretId,
    ServiceId, SessionId, StackId, TaskId, VolumeId,
};
pub use meta::{Labels, Meta, Version};
pub use netstate::NetState;
pub use network::{AddressLease, Attachment, Endpoint, Network, NetworkSpec};
pub use node::{Availability, Node, NodeDescription, NodeSpec, NodeState, NodeStatus};
pub use opaque::Opaque;
pub use recorded_stack::{RecordedStack, is_named_after};
pub use resources::Resources;
pub use role::NodeRole;
pub use secret::Secret;
pub use service::Service;
pub use spec::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec};
pub use task::{Task, TaskState, TaskStatus};
pub use time::Timestamp;
pub use volume::Volume;

/// The value of `Version` and `ServerVersion`: the release of Docker whose behaviour clients may
/// expect. Tools compare these numbers, and some refuse a text with a second version in it.
pub const SERVER_VERSION: &str = "29.0.0+shoal";
