//! The BuildKit API of the builder: the gRPC services that buildx calls, and the session in which a
//! client serves its files, secrets and agents. Every build is a Dockerfile for our own builder;
//! LLB is never executed.

pub mod control;
pub mod export;
mod frontend;
pub mod gateway;
pub mod job;
mod llb;
mod progress;
mod raw_json;
pub mod session;
pub mod solve;
mod state;
pub mod table;

pub use progress::Display;
pub use raw_json::raw_json;
pub use state::Service;
