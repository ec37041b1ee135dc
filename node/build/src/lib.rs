//! Builds images from Dockerfiles. A RUN is a container of the engine.
//!
//! This crate knows no protocol. A door hands it a [`ContextSource`] and [`BuildOptions`], reads [`Progress`] from a
//! channel, and cancels with a token. Dockerfile and context are hostile: neither reaches a file of the host.

mod builder;
mod cache;
mod check;
mod context;
mod copy;
mod error;
mod export;
mod fetch;
mod finish;
mod import;
mod job;
mod mounts;
mod options;
mod plan;
mod run;
mod solve;
mod sources;
mod stage;
mod workspace;

pub use builder::{Build, Builder};
pub use cache::{CacheUsage, PruneOptions};
pub use context::ContextSource;
pub use error::BuildError;
pub use import::{CachedStep, StepSource};
pub use options::{BuildOptions, CacheExport, KeepContainers, Progress, StepEvent};
