//! A mount in the long form, as the user requests it.

use serde::{Deserialize, Serialize};
use shoal_model::spec::mount::ImageMount;
pub use shoal_model::spec::mount::{MountOptions, Submounts};
use shoal_model::spec::{Mount, MountKind};

/// One entry of `--mount`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    pub kind: MountSource,
    pub target: String,
    pub read_only: bool,
    pub options: MountOptions,
}

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountSource {
    /// A bind mount, a volume or a tmpfs.
    Common(MountKind),
    /// The files of an image, given by name or id. They are read-only, unless the image is an
    /// uploaded bind mount.
    Image(String),
}

impl From<Mount> for ContainerMount {
    fn from(Mount { kind, target, read_only, options }: Mount) -> Self {
        Self { kind: MountSource::Common(kind), target, read_only, options }
    }
}

impl From<ImageMount> for ContainerMount {
    fn from(ImageMount { image, target, read_only, subpath }: ImageMount) -> Self {
        let options = MountOptions { subpath, ..MountOptions::default() };
        Self { kind: MountSource::Image(image), target, read_only, options }
    }
}

impl ContainerMount {
    /// Everything that a service's spec mounts, except for secrets and configs.
    pub fn all_of(spec: &shoal_model::ContainerSpec) -> Vec<Self> {
        let images = spec.image_mounts.iter().cloned().map(Self::from);
        spec.mounts.iter().cloned().map(Self::from).chain(images).collect()
    }
}
