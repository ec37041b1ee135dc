//! The parts of a stack. Specs are those of Docker's API, and name other objects by name.

use shoal_model::secret::SecretKind;
use shoal_model::stack::Dialect;
use shoal_wire::docker::network::NetworkCreate;
use shoal_wire::docker::secret::SecretSpec;
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::value::{Labels, Ulimit};

/// The label with the name of the stack, on each of its objects.
pub const LABEL_STACK: &str = shoal_model::messages::netstate::STACK_LABEL;
/// The service label that stores the image name as written in the Compose file.
pub const LABEL_IMAGE: &str = "com.docker.stack.image";

/// What a stack's files declare. Volumes are not separate objects: their options are part of each
/// mount.
#[derive(Debug, Clone, Default)]
pub struct Stack {
    pub name: String,
    /// The compatibility mode in which the files were read.
    pub dialect: Dialect,
    /// The networks that at least one service is attached to.
    pub networks: Vec<Network>,
    /// Secrets and configs.
    pub secrets: Vec<Secret>,
    /// The services, each after those that it depends on.
    pub services: Vec<Service>,
    /// The names of the services that no chosen profile enables.
    pub disabled: Vec<String>,
    /// The paths that are treated as uploaded bind mounts although `x-paths` does not say so.
    pub guessed_paths: Vec<String>,
    /// The warnings about the files, each beginning with `FILE:LINE`.
    pub warnings: Vec<String>,
    /// A key that was probably meant for routes is misspelt or misplaced, and has no effect.
    pub has_ignored_routes: bool,
}

/// A network of a stack.
#[derive(Debug, Clone)]
pub struct Network {
    pub name: String,
    /// Where the network is declared, as `FILE:LINE`.
    pub place: String,
    /// The spec, or `None` for an external network.
    pub spec: Option<NetworkCreate>,
}

impl Network {
    /// Whether it is a macvlan or ipvlan network, which puts tasks on the real network of their
    /// node.
    pub fn is_on_lan(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.driver != "overlay")
    }
}

/// A secret or a config.
#[derive(Debug, Clone)]
pub struct Secret {
    pub kind: SecretKind,
    /// Its key in the file.
    pub key: String,
    pub name: String,
    /// Where the secret is declared, as `FILE:LINE`.
    pub place: String,
    /// The spec, or `None` for an external secret.
    pub spec: Option<SecretSpec>,
}

/// A service of a stack.
#[derive(Debug, Clone)]
pub struct Service {
    pub name: String,
    /// Where the service is declared, as `FILE:LINE`.
    pub place: String,
    /// The spec's secrets and configs have no ids yet. Shoal's own settings are in their fields,
    /// not in labels.
    pub spec: ServiceSpec,
    pub dependencies: Vec<Dependency>,
    pub build: Option<Build>,
    /// Whether the file has a `build` for the service. Stays true even if the deployment skips that
    /// build and has removed it.
    pub is_built: bool,
    pub pull: Option<Pull>,
}

impl Service {
    /// The image as the file names it, even after the spec's image was pinned to a digest.
    pub fn image(&self) -> &str {
        self.spec.labels.get(LABEL_IMAGE).map_or("", String::as_str)
    }
}

/// An entry of `depends_on`.
#[derive(Debug, Clone)]
pub struct Dependency {
    pub service: String,
    pub condition: Condition,
    /// Whether its failure keeps the dependent service from being deployed.
    pub required: bool,
    /// Whether the dependent service's tasks are replaced whenever the dependency's tasks are.
    pub restart: bool,
}

/// The state of a service that a dependent one waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// Where a service's image comes from, if the file says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pull {
    /// The image name is resolved at each deployment.
    Always,
    /// The image name is resolved only when it has changed.
    Missing,
    Build,
}

/// How to build a service's image. Texts have the form of the flags of `shoal build`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// An absolute path, or a URL.
    pub context: String,
    /// The path of the Dockerfile.
    pub file: Option<String>,
    /// The text of the Dockerfile, in place of a file.
    pub dockerfile: Option<String>,
    /// The image's tags. The first one is the service's image.
    pub tags: Vec<String>,
    pub target: Option<String>,
    pub args: Labels,
    pub labels: Labels,
    /// Further contexts, by name.
    pub contexts: Labels,
    pub platforms: Vec<String>,
    pub pull: bool,
    pub no_cache: bool,
    /// Stages that are built without the cache.
    pub no_cache_filter: Vec<String>,
    pub cache_from: Vec<String>,
    pub cache_to: Vec<String>,
    pub network: Option<String>,
    pub extra_hosts: Vec<String>,
    pub shm_size_bytes: Option<i64>,
    pub ulimits: Vec<Ulimit>,
    pub entitlements: Vec<String>,
    pub provenance: Option<String>,
    pub sbom: Option<String>,
    /// `ID` or `ID=PATH`.
    pub ssh: Vec<String>,
    /// The data of each secret, by id.
    pub secrets: Vec<(String, Vec<u8>)>,
}

impl Build {
    /// Whether both builds produce the same image, possibly with different tags.
    pub fn is_like(&self, other: &Self) -> bool {
        *self == Self { tags: self.tags.clone(), ..other.clone() }
    }
}

/// Names the objects of one stack.
#[derive(Clone, Copy)]
pub(crate) struct Namespace<'a>(pub(crate) &'a str);

impl Namespace<'_> {
    pub(crate) fn scoped(self, key: &str) -> String {
        format!("{}_{key}", self.0)
    }

    /// Returns the cluster name of the service with this key. The name must be a single DNS label,
    /// which a Compose key need not be. So dots become `-`, and trailing `-` and `_` are dropped.
    pub(crate) fn service(self, key: &str) -> String {
        self.scoped(key.replace('.', "-").trim_end_matches(['-', '_']))
    }

    /// Adds the label of the stack.
    pub(crate) fn labelled(self, mut labels: Labels) -> Labels {
        labels.insert(LABEL_STACK.to_owned(), self.0.to_owned());
        labels
    }
}
