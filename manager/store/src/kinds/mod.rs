//! One file per object kind, with its index entries, its validation rules, and the actions that
//! update part of such an object.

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
