//! Builds in a cluster with several architectures. A client requests a plan, builds each platform
//! on the node that the plan names, and then has the results combined into one image.

use super::endpoint::{Endpoint, Method};
use super::image::BuildQuery;
use crate::define::with_schema::objects;
use crate::docker::task_spec::Platform;

pub const PLAN_BUILDS: Endpoint<Vec<BuildPlan>, (), WantedBuilds> = Endpoint::new(
    Method::Post,
    "/builds/plan",
    "Shows for which platforms each image is to be built, and on which nodes. It changes nothing.",
);
pub const BUILDER_TUNNEL: Endpoint<(), BuildQuery> = Endpoint::new(
    Method::Post,
    "/builders/{name}/tunnel",
    "Turns the connection into a tunnel to the build endpoints of a manager, or of a worker with \
     the label `shoal.builder`.",
)
.status(101)
.headers(&[("Upgrade", "Must be `tcp`.")]);
pub const COMBINE: Endpoint<Combined, BuildQuery, Combination> = Endpoint::new(
    Method::Post,
    "/images/combine",
    "Copies images that nodes have built to this manager, and combines them into one \
     multi-platform image.",
);

objects! {
    /// The images that are about to be built.
    pub struct WantedBuilds { builds: Vec<WantedBuild> }

    /// An image that is about to be built.
    pub struct WantedBuild {
        /// Platforms such as `linux/arm64`. Without any, the image is built for the nodes on which
        /// its services may run.
        platforms: Vec<String>,
        services: Vec<ImageUser>,
    } omitempty {
        /// Another node of the same platform may build the image if this node is short of memory.
        may_move: bool,
        /// The repository of its image, such as `docker.io/library/web`. The plan uses the memory
        /// usage of earlier builds that had this value in their parameter `measuredas`.
        measured_as: Option<String>,
    }

    /// A service that is to run an image.
    pub struct ImageUser {
        /// As in `Placement.Constraints`.
        constraints: Vec<String>,
        /// As in `Placement.Platforms`.
        platforms: Vec<Platform>,
        /// The names of its volumes.
        volumes: Vec<String>,
    }

    /// How an image is built.
    pub struct BuildPlan {
        /// Empty if the daemon builds the whole image locally, as requested.
        parts: Vec<BuildPart>,
        /// One for each platform that is left out.
        warnings: Vec<String>,
    }

    /// One platform of a build.
    pub struct BuildPart {
        platform: String,
        /// The node that builds this platform. If null, the daemon that received the request builds
        /// it.
        node: Option<Builder>,
        /// Why no node of this platform can build the image. The daemon that received the request
        /// then needs an emulator for each `RUN`.
        lack: Option<String>,
    }

    /// A node that builds.
    pub struct Builder {
        #[serde(rename = "ID")]
        id: String,
        name: String,
    }

    /// The per-platform images to combine into a multi-platform image.
    pub struct Combination {
        /// The digest of each platform's manifest.
        manifests: Vec<String>,
        /// The names that the image gets.
        tags: Vec<String>,
    }

    /// An image that was combined.
    pub struct Combined {
        #[serde(rename = "ID")]
        id: String,
    }
}
