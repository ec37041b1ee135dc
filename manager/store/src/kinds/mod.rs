//! One file per kind of object: its index entries, its rules, and the actions that change a part of
//! it.

mod alert;
mod allowance;
mod attachment;
mod certificate;
mod cluster;
mod condition;
mod dns_name;
mod host_path;
mod identity;
mod ingress_nodes;
mod lease;
mod network;
mod node;
mod project_copy;
mod provider;
mod secret;
mod service;
mod stack;
mod task;
mod volume;
