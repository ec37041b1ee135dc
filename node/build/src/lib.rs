//! Builds images from Dockerfiles. A RUN is a container of the engine.
//!
//! Outside of [`buildkit`], this crate knows no protocol. A caller passes it a [`ContextSource`] and [`BuildOptions`], reads [`Progress`]
//! from a channel, and cancels with a token. Dockerfile and context are hostile: neither reaches a file of the host.

mod address;
mod agent;
mod attest;
mod builder;
pub mod buildkit;
mod cache;
mod check;
mod client;
mod context;
mod copy;
mod error;
mod export;
mod fetch;
mod files;
mod finish;
mod import;
mod job;
mod key;
mod materials;
mod mount_spec;
mod mounts;
mod options;
mod outline;
mod plan;
mod provenance;
mod run;
mod solve;
mod source_info;
mod sources;
mod stage;
mod workspace;

pub use builder::{Build, Builder};
pub use cache::{CacheUsage, PruneOptions};
pub use client::{Archive, Client, Input};
pub use context::{Context, ContextSource};
pub use error::BuildError;
pub use files::Files;
pub use finish::Built;
pub use import::{CachedStep, StepSource};
pub use options::{
    Attest, BuildOptions, CacheExport, CachePlace, KeepContainers, NamedContext, PLATFORMS_MAX,
    Progress, StepEvent,
};
