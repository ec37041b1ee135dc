//! The options that the API passes to the builder, and the progress that it gets back.

use crate::client::{Client, Secrets};
use crate::materials::Materials;
use shoal_dockerfile::Variables;
use shoal_engine::{HostConfig, OutputChunk};
use shoal_image::{Digest, Form, Image, LAYOUT_SCHEME, Reference, RegistryAuth};
use shoal_model::image::stack_images::BuildScope;
use shoal_model::spec::Platform;
use shoal_model::{ContainerId, Labels};
use shoal_tree::budget::Budget;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of platforms in one build.
pub const PLATFORMS_MAX: usize = 32;

/// The options of one build. It holds secrets, and so has no `Debug`.
#[derive(Default)]
pub struct BuildOptions {
    /// The Dockerfile's path in the context. `None` means `Dockerfile`.
    pub dockerfile: Option<String>,
    /// The client directory that contains `dockerfile`. `None` means the context.
    pub dockerfile_directory: Option<String>,
    /// Named contexts, which replace the stages and images of the same names.
    pub contexts: BTreeMap<String, NamedContext>,
    /// The stage to build. `None` means the last stage.
    pub target: Option<String>,
    /// Whether to behave like Docker's classic builder. If no target is given, unused unnamed
    /// stages are then built too. In addition, `cache_from` replaces the node's own cache.
    pub is_classic: bool,
    pub names: Vec<Reference>,
    /// The node records the build's memory usage under this reference's repository. The reference
    /// is not taken from `names`, because `names` is empty when this node builds part of an image
    /// for another node.
    pub measured_as: Option<Reference>,
    /// Whether the result is hidden from the image list, because it is only exported or used by
    /// other builds.
    pub unlisted: bool,
    pub args: Variables,
    pub labels: Labels,
    /// The platform to build for. With `None`, images on this node are used regardless of their
    /// platform.
    pub platform: Option<Platform>,
    /// Further platforms, which are built one by one after `platform` and share an image index with
    /// it.
    pub more_platforms: Vec<Platform>,
    pub form: Form,
    pub attest: Attest,
    /// Pull images even if this node has them.
    pub pull: bool,
    pub no_cache: bool,
    /// Stages that are built without the cache.
    pub no_cache_stages: Vec<String>,
    /// Images whose cached steps are preferred to the node's cache. Each is looked up on this node
    /// first, and then in a registry. An image in a client's OCI layout is written
    /// `oci-layout://ID@DIGEST`.
    pub cache_from: Vec<String>,
    pub cache_to: Vec<CacheExport>,
    /// `RUN --security=insecure` may run in a privileged container.
    pub allow_insecure: bool,
    /// `RUN --network=host` is allowed, whatever the network of the other steps.
    pub allow_host_network: bool,
    /// Merge all new layers into one.
    pub squash: bool,
    pub keep: KeepContainers,
    /// The network mode and the resource limits for RUN steps.
    pub host: HostConfig,
    /// The credentials for each registry.
    pub credentials: BTreeMap<String, RegistryAuth>,
    /// The secrets for `RUN --mount=type=secret`, by id.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The client to ask for directories and SSH agents, and for credentials and secrets that are
    /// not given here.
    pub client: Option<Arc<dyn Client>>,
    /// The work budget for variable expansion and pattern matching, shared by all platforms.
    /// Cancelling the budget aborts that work.
    pub budget: Budget,
    /// Whether an output pushes the result to a registry.
    pub pushes: bool,
    /// The stack that the build is confined to. [`crate::confine()`] sets it.
    pub scope: Option<BuildScope>,
    /// The user who requested the build, if it is confined to a stack.
    pub user: String,
}

/// The source that a name in `FROM` or `--from` refers to.
#[derive(Clone)]
pub enum NamedContext {
    /// A directory on the client, identified by the client's name for it.
    Directory(String),
    /// The URL of a git repository, an archive or a file.
    Remote(String),
    /// The name of another image, or `oci-layout://ID@DIGEST`.
    Image(String),
    /// The result of another build, for each of its platforms.
    Built(Vec<Image>),
}

/// Why an option of a build can't be honoured.
#[derive(Debug, thiserror::Error)]
pub enum OptionError {
    #[error(
        "the context `{name}` is of the unsupported kind `{kind}`: use a directory, a URL, docker-image:// or oci-layout://"
    )]
    ContextKind { name: String, kind: String },
    #[error("`disabled` must be true or false")]
    AttestationSwitch,
    #[error("the attestation type `{kind}` is not supported: use provenance or sbom")]
    AttestationKind { kind: String },
    #[error("`{key}={value}` is not supported for {kind}: use {known}")]
    AttestationField { key: String, value: String, kind: String, known: &'static str },
    #[error("the cache type `{kind}` is not supported: use registry, local or inline")]
    CacheKind { kind: String },
    #[error("a cache of type `{kind}` needs `{key}`")]
    CacheFieldMissing { kind: String, key: String },
    #[error("`{key}={value}` is not supported for a cache: use ref, dest, mode or ignore-error")]
    CacheField { key: String, value: String },
    #[error("{}", shoal_model::primitives::error::chain(.0))]
    CacheName(shoal_engine::EngineError),
}

impl NamedContext {
    /// Parses the location in a `--build-context` value, in the form that BuildKit's clients send.
    pub fn parse(name: &str, place: &str) -> Result<Self, OptionError> {
        match place.split_once(':').unwrap_or_default() {
            ("local", directory) => Ok(Self::Directory(directory.to_owned())),
            ("docker-image", image) => Ok(Self::Image(image.trim_start_matches('/').to_owned())),
            ("oci-layout", image) => {
                let (id, digest) =
                    image.trim_start_matches('/').split_once('@').unwrap_or_default();
                let id = id.split(':').next().unwrap_or_default();
                Ok(Self::Image(format!("{LAYOUT_SCHEME}oci:{id}@{digest}")))
            }
            ("http" | "https" | "git" | "ssh", _) => Ok(Self::Remote(place.to_owned())),
            (user, _) if user.starts_with("git@") => Ok(Self::Remote(place.to_owned())),
            (kind, _) => {
                Err(OptionError::ContextKind { name: name.to_owned(), kind: kind.to_owned() })
            }
        }
    }
}

impl BuildOptions {
    /// The credentials for a registry.
    pub(crate) async fn auth(&self, registry: &str) -> Option<RegistryAuth> {
        match self.credentials.get(registry) {
            Some(auth) => Some(auth.clone()),
            None => self.client.as_ref()?.credentials(registry).await,
        }
    }

    /// The name of the stack that the build is confined to.
    pub(crate) fn stack(&self) -> Option<&str> {
        self.scope.as_ref().map(|scope| scope.stack.as_str())
    }

    pub(crate) fn all_secrets(&self) -> Secrets<'_> {
        Secrets { given: Some(&self.secrets), client: self.client.as_deref() }
    }

    /// Returns the named context that replaces a stage or image, with its key. Keys use the
    /// shortest form of an image name.
    pub(crate) fn context(&self, name: &str) -> Option<(&String, &NamedContext)> {
        let short = Reference::parse(name).map_or(name.to_lowercase(), |name| name.familiar());
        let short = short.strip_suffix(":latest").unwrap_or(&short);
        self.contexts.get_key_value(name).or(self.contexts.get_key_value(short))
    }
}

/// The options of one `--attest`.
pub(crate) type AttestFields = BTreeMap<String, String>;

/// The attestations of a build. The default is none.
#[derive(Default)]
pub struct Attest {
    /// Whether an output exports the result as files. The attestations are then added to those
    /// files.
    pub has_files: bool,
    pub(crate) provenance: Option<AttestFields>,
    pub(crate) sbom: Option<AttestFields>,
    pub(crate) materials: Materials,
}

impl Attest {
    /// Parses the values of `--attest`. If a type is repeated, the last value wins.
    pub fn parse(texts: &[&str]) -> Result<Self, OptionError> {
        let mut attest = Self::default();
        for text in texts {
            let fields =
                text.split_terminator(',').map(|part| part.split_once('=').unwrap_or((part, "")));
            let mut fields: AttestFields =
                fields.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let kind = fields.remove("type").unwrap_or_default();
            let is_off = fields
                .remove("disabled")
                .map_or(Some(false), |field| shoal_engine::parse_bool(&field));
            let is_off = is_off.ok_or(OptionError::AttestationSwitch)?;
            let (slot, known) = match kind.as_str() {
                "provenance" => {
                    (&mut attest.provenance, "mode=min|max, builder-id, inline-only or version=v1")
                }
                "sbom" => (&mut attest.sbom, "generator, or a generator parameter in upper case"),
                _ => {
                    return Err(OptionError::AttestationKind { kind });
                }
            };
            for (key, value) in &fields {
                match (kind.as_str(), key.as_str(), value.as_str()) {
                    ("provenance", "mode", "min" | "max")
                    | ("provenance", "version", "v1")
                    | ("provenance", "inline-only", "true" | "false")
                    | ("provenance", "builder-id", _)
                    | ("sbom", "generator", _) => {}
                    ("sbom", _, _) if key.starts_with(|c: char| c.is_ascii_uppercase()) => {}
                    _ => {
                        return Err(OptionError::AttestationField {
                            key: key.clone(),
                            value: value.clone(),
                            kind,
                            known,
                        });
                    }
                }
            }
            *slot = (!is_off).then_some(fields);
        }
        Ok(attest)
    }
}

/// Where `--cache-to` pushes the steps of a build.
#[derive(Debug, Clone)]
pub struct CacheExport {
    pub place: CachePlace,
    /// Whether to also export the steps of stages that are not in the image.
    pub has_all_stages: bool,
    pub ignores_errors: bool,
}

/// Where an exported cache is kept.
#[derive(Debug, Clone)]
pub enum CachePlace {
    Registry(Reference),
    /// An OCI layout of the client, by its id.
    Layout(String),
}

impl CacheExport {
    /// Reads BuildKit's type and attributes. Returns `None` for the type `inline`, because every
    /// built image has an inline cache anyway.
    pub fn new(
        kind: &str,
        attributes: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, OptionError> {
        let get = |key: &str| {
            attributes.get(key).ok_or_else(|| OptionError::CacheFieldMissing {
                kind: kind.to_owned(),
                key: key.to_owned(),
            })
        };
        let place = match kind {
            "inline" => return Ok(None),
            "local" => CachePlace::Layout(format!("local:{}", get("dest")?)),
            "registry" => CachePlace::Registry(
                shoal_engine::new_tag(get("ref")?).map_err(OptionError::CacheName)?,
            ),
            _ => {
                return Err(OptionError::CacheKind { kind: kind.to_owned() });
            }
        };
        let mut export = Self { place, has_all_stages: false, ignores_errors: false };
        for (key, value) in attributes {
            match (key.as_str(), value.as_str()) {
                ("image-manifest" | "oci-mediatypes", "true") => {}
                ("ref", _) | ("compression", "gzip") if kind == "registry" => {}
                // These options are handled by the client, which keeps the index of its own layout.
                ("dest" | "tag" | "reset", _) | ("compression", "uncompressed")
                    if kind == "local" => {}
                ("mode", "min" | "max") => export.has_all_stages = value == "max",
                ("ignore-error", "true" | "false") => export.ignores_errors = value == "true",
                _ => {
                    return Err(OptionError::CacheField { key: key.clone(), value: value.clone() });
                }
            }
        }
        Ok(Some(export))
    }
}

/// Which containers of RUN steps are kept for inspection. The containers of a cancelled build are
/// never kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeepContainers {
    #[default]
    None,
    Failed,
    All,
}

/// A progress event for one step. Events from independent stages may be interleaved.
#[derive(Debug)]
pub struct Progress {
    /// The 1-based number of the instruction in the Dockerfile.
    pub step: usize,
    pub event: StepEvent,
}

/// An event in a build step.
#[derive(Debug)]
pub enum StepEvent {
    /// The build is waiting to start. The string gives the reason.
    Waiting(String),
    /// In a multi-platform build, the following steps are for this platform.
    Platform(Platform),
    /// The step has started. `of` is the number of the last instruction that the build may need.
    Started {
        of: usize,
        instruction: String,
    },
    /// An ONBUILD instruction of the base image runs as a part of this FROM.
    Trigger(String),
    Pull(shoal_image::Progress),
    Cached,
    Running(ContainerId),
    Output(OutputChunk),
    Removed(ContainerId),
    Warning(String),
    /// The names of the build arguments that no instruction mentions.
    UnusedArgs(Vec<String>),
    /// The step has finished. The digest is the id of an image with the files so far.
    Finished(Digest),
    /// Sent after the last step of each stage except the target stage.
    StageFinished(Digest),
}
