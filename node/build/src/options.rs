//! What a door tells the builder, and what it hears back.

use shoal_engine::image::dockerfile::Variables;
use shoal_engine::image::{self, Digest, Reference, RegistryAuth};
use shoal_engine::{HostConfig, OutputChunk};
use shoal_model::spec::Platform;
use shoal_model::{ContainerId, Labels};
use std::collections::BTreeMap;

/// The options of one build. It holds secrets, and so has no `Debug`.
#[derive(Default)]
pub struct BuildOptions {
    /// Its path in the context; `None`: `Dockerfile`.
    pub dockerfile: Option<String>,
    /// The stage to build; `None`: the last.
    pub target: Option<String>,
    pub names: Vec<Reference>,
    pub args: Variables,
    pub labels: Labels,
    /// `None`: images on this node are used whatever their platform.
    pub platform: Option<Platform>,
    /// Pull images even if this node has them.
    pub pull: bool,
    pub no_cache: bool,
    /// Images on this node whose steps are used in place of the node's cache.
    pub cache_from: Vec<String>,
    /// Merge all new layers into one.
    pub squash: bool,
    pub keep: KeepContainers,
    /// Network and limits of each RUN.
    pub host: HostConfig,
    /// By registry.
    pub credentials: BTreeMap<String, RegistryAuth>,
    /// By id, for `RUN --mount=type=secret`.
    pub secrets: BTreeMap<String, Vec<u8>>,
}

/// Which containers of RUN steps stay for inspection. Those of a cancelled build never do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeepContainers {
    #[default]
    None,
    Failed,
    All,
}

/// News about one step. Steps of independent stages interleave.
#[derive(Debug)]
pub struct Progress {
    /// The number of the instruction in the Dockerfile, from one.
    pub step: usize,
    pub event: StepEvent,
}

/// What happens in a step.
#[derive(Debug)]
pub enum StepEvent {
    /// `of` is the number of the last instruction that may be needed.
    Started {
        of: usize,
        instruction: String,
    },
    /// An ONBUILD instruction of the base image runs as a part of this FROM.
    Trigger(String),
    Pull(image::Progress),
    Cached,
    Running(ContainerId),
    Output(OutputChunk),
    Removed(ContainerId),
    Warning(String),
    /// With the id of an image that has the files so far.
    Finished(Digest),
}
