//! Images between nodes, and the contents of registries.

use super::endpoint::{Binary, Endpoint, Method};
use crate::define::with_schema::objects;
use crate::docker::task_spec::Platform;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const REGISTRY_AUTH: &[(&str, &str)] =
    &[("X-Registry-Auth", "Credentials for the registry, as in Docker's API.")];

pub const PUSH: Endpoint<Pushed, ImageQuery> =
    Endpoint::new(Method::Post, "/images/push", "Copies an image to every node that is not down.");
pub const PIN: Endpoint<PinnedImage, ImageQuery> = Endpoint::new(
    Method::Get,
    "/images/pin",
    "Resolves an image name to a digest, so that all tasks of a service run the same image. Fails \
     if the name refers to different images on different nodes.",
)
.headers(REGISTRY_AUTH);
pub const SECOND_COPY: Endpoint<SecondCopy> = Endpoint::new(
    Method::Get,
    "/services/{name}/second-copy",
    "Shows whether each image of a service that is not in a registry is stored on at least two \
     nodes.",
);
pub const KEPT_CONTEXT: Endpoint<Binary, BuildQuery> = Endpoint::new(
    Method::Get,
    "/build/contexts/{name}",
    "Returns the fingerprints of the build context that the node has cached under this name, if \
     any. `POST /build` with `delta=NAME` then needs only the changes to that context.",
);
pub const REPOSITORIES: Endpoint<Vec<String>, ImageQuery> = Endpoint::new(
    Method::Get,
    "/registry/repositories",
    "Lists the repositories of an image's registry.",
)
.headers(REGISTRY_AUTH);
pub const TAGS: Endpoint<Vec<String>, ImageQuery> =
    Endpoint::new(Method::Get, "/registry/tags", "Lists the tags of a repository.")
        .headers(REGISTRY_AUTH);
pub const REFERRERS: Endpoint<Vec<Referrer>, ImageQuery> = Endpoint::new(
    Method::Get,
    "/registry/referrers",
    "Lists the artifacts that refer to an image, such as its signatures.",
)
.headers(REGISTRY_AUTH);
pub const DELETE_MANIFEST: Endpoint<Deleted, ImageQuery> =
    Endpoint::new(Method::Delete, "/registry/manifest", "Deletes an image from its registry.")
        .headers(REGISTRY_AUTH);

/// The parameters of the routes that concern one image or repository.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageQuery {
    /// An image reference, such as `registry.example.com/shop:2`.
    pub name: String,
}

/// The parameters of the routes that serve a build.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BuildQuery {
    /// The stack that the build is for. Only an admin may leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// The result of distributing an image to the nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Pushed {
    pub digest: String,
    /// The result for each node, sorted by name.
    pub nodes: Vec<NodePush>,
}

/// The outcome for one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodePush {
    pub node_name: String,
    /// How many bytes the node has received. Zero if it had the image already, or has failed.
    pub bytes: u64,
    pub error: Option<String>,
}

/// Whether a service's images would survive the loss of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "State", rename_all = "snake_case", rename_all_fields = "PascalCase")]
pub enum SecondCopy {
    /// The images would survive the loss of a node, or a second copy would not help.
    Done,
    /// Not all nodes have reported to the leader yet.
    Unknown,
    /// Only the node named `Holder` has `Image`.
    Missing { image: String, holder: String, progress: CopyProgress },
}

/// The progress of the second copy. `impossible` means that no other manager of the image's
/// architecture is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyProgress {
    Impossible,
    Ordered,
    Transferring,
}

/// An artifact in a registry that refers to an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Referrer {
    pub digest: String,
    pub artifact_type: String,
    pub media_type: String,
    /// The bytes of its manifest.
    pub size: u64,
}

/// An image that was deleted from a registry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Deleted {
    /// The repository with the digest.
    pub deleted: String,
}

objects! {
    /// The result of pinning an image to its digest, for use in a service's spec.
    pub struct PinnedImage {
        /// The name with its digest. Null if the name is to stay as it is.
        image: Option<String>,
        /// The machines that the image is for, as in `Placement.Platforms`.
        platforms: Vec<Platform>,
        /// Why the image was not found, and the consequences.
        warning: Option<String>,
    }
}

impl PinnedImage {
    /// Pins the image `name` to `found`, the response of Docker's `GET /distribution/{name}/json`.
    pub fn new(name: &str, found: crate::docker::image::DistributionInspect) -> Self {
        let platforms = found.platforms.into_iter();
        let platforms =
            platforms.map(|found| Platform { architecture: found.architecture, os: found.os });
        let image = Some(format!("{name}@{}", found.descriptor.digest));
        Self { image, platforms: platforms.collect(), warning: None }
    }
}
