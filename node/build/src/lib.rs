//! Builds images from Dockerfiles. Each RUN is an ordinary container of the engine. See
//! docs/reference/builder.md.
//!
//! A caller passes a [`ContextSource`] and [`BuildOptions`], reads [`Progress`] from a channel, and
//! cancels the build with a token. Only [`buildkit`] depends on a wire protocol.
//!
//! # Modules
//!
//! * `builder` has the entry points. `plan` finds the stages of a Dockerfile, `solve` runs them,
//!   and `finish` turns the result into an image.
//! * `run` and `copy` carry out the instructions that make layers. `peak` measures their memory.
//! * `key` computes cache keys, and `cache` keeps the results of earlier steps. `import` and
//!   `export` exchange them with other caches.
//! * `kept_context` keeps a remote client's most recent context in the build cache, so that the
//!   client sends only what has changed.
//! * `confine` restricts a build to one stack, and `turns` limits how many such builds run at once.
//!   `origin` decides which of the node's images a build may use.
//! * `attest`, `provenance` and `materials` make provenance and SBOMs.
//! * `outline` implements `--call`, without any I/O.
//! * [`buildkit`] has the gRPC services that buildx calls. It does not interpret LLB, and keeps no
//!   state on disk. See docs/reference/builder.md.
//!
//! # What it never does
//!
//! This crate does not start containers or store layers itself. It uses the engine and the image
//! store for both.
//!
//! # Invariants
//!
//! * The Dockerfile and the context are untrusted. Neither can refer to a file on the host.
//! * A build for a stack shares no step, cache mount or kept context with another stack, or with an
//!   admin.
//! * A build ends only after all of its containers have ended.
//! * The cache only saves time: the result is the same without it.
//! * A cache key covers the content of the files that a step reads, and never their names alone.

mod address;
mod agent;
mod attest;
mod builder;
pub mod buildkit;
mod cache;
mod check;
mod client;
mod confine;
mod context;
mod copy;
mod error;
mod export;
mod fetch;
mod files;
mod finish;
mod import;
mod job;
mod kept_context;
mod key;
mod materials;
mod mount_spec;
mod mounts;
mod options;
mod origin;
mod outline;
mod peak;
mod plan;
mod provenance;
mod run;
mod solve;
mod source_info;
mod sources;
mod stage;
mod turns;
mod workspace;

pub use builder::{Build, Builder};
pub use cache::{CacheUsage, PruneOptions};
pub use client::{Archive, Client, Input};
pub use confine::{check_name, confine};
pub use context::{Context, ContextSource};
pub use error::BuildError;
pub use files::Files;
pub use finish::Built;
pub use import::{CachedStep, ImportError, StepSource};
pub use options::{
    Attest, BuildOptions, CacheExport, CachePlace, KeepContainers, NamedContext, OptionError,
    PLATFORMS_MAX, Progress, StepEvent,
};
pub use turns::builds_at_once;
