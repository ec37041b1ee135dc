//! The BuildKit API of the builder: the gRPC services that buildx calls, and the session in which a client serves its
//! files, secrets and agents. Every build is a Dockerfile for our own builder; LLB is never executed.

pub(crate) mod control;
pub(crate) mod export;
mod filesync;
pub(crate) mod frontend;
pub(crate) mod gateway;
pub(crate) mod job;
mod layout;
mod llb;
pub(crate) mod progress;
pub(crate) mod session;
pub(crate) mod solve;
mod status;
pub(crate) mod table;
pub(crate) mod tables;
