//! Build planning: which platforms an image is built for, and on which nodes.

use crate::NodeId;
use crate::spec::Platform;
use serde::{Deserialize, Serialize};

/// An image that is about to be built.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedBuild {
    /// The platforms that the user has requested. If empty, the platforms are derived from the
    /// services.
    pub platforms: Vec<Platform>,
    pub services: Vec<ImageUser>,
    /// Whether another node of the same platform may build the image if the requesting node is low
    /// on memory.
    #[serde(default, with = "crate::codec::Added::<10, 427>")]
    pub may_move: bool,
    /// The image's repository, which is the key under which nodes have recorded the memory use of
    /// earlier builds.
    #[serde(default, with = "crate::codec::Added::<10, 641>")]
    pub measured_as: Option<String>,
}

/// A service that is to run the image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageUser {
    pub constraints: Vec<String>,
    /// The platforms that the user has restricted the service to.
    pub platforms: Vec<Platform>,
    /// The names of the service's volumes.
    pub volumes: Vec<String>,
}

/// How an image is built.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildPlan {
    /// One part for each platform to build. Empty if no platform was specified, and only the
    /// requesting node's platform is needed.
    pub parts: Vec<BuildPart>,
    /// One warning for each skipped platform, explaining how to get it built, and one if the build
    /// moves off the requesting node for lack of memory.
    pub warnings: Vec<String>,
}

/// One platform of a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildPart {
    pub platform: Platform,
    pub site: BuildSite,
}

/// Where one platform is built.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BuildSite {
    /// On the requesting node, which has that platform.
    Here,
    Node {
        id: NodeId,
        name: String,
    },
    /// No node of that platform can build, and `lack` says why. The requesting node tries instead,
    /// which works if the Dockerfile runs no program for the foreign platform, or if the kernel has
    /// an emulator.
    Foreign {
        lack: String,
    },
}
