//! A mount in the long form, of a container or a service.

use super::value::{Driver, Labels, Unsupported};
use crate::define::{objects, optional_word, words};
use serde::{Deserialize as _, Deserializer};

words! {
    /// The type of a mount's source.
    pub enum MountType { Volume = "volume", Bind = "bind", Tmpfs = "tmpfs", Image = "image" }

    /// The mount propagation of a bind mount between host and container; see `mount_namespaces(7)`.
    pub enum Propagation {
        Private = "private",
        RecursivePrivate = "rprivate",
        Shared = "shared",
        RecursiveShared = "rshared",
        Slave = "slave",
        RecursiveSlave = "rslave",
    }
}

objects! {
    /// A mount of a container or a service. Only the options that belong to its type may be set.
    pub struct Mount {} omitempty {
        /// Required.
        #[serde(rename = "Type", deserialize_with = "mount_type")]
        kind: Option<MountType>,
        /// A path of the host, or the name of a volume or an image. A volume without one is
        /// anonymous.
        source: String,
        target: String,
        read_only: bool,
        /// A hint that has no effect on Linux.
        consistency: String,
        bind_options: BindOptions,
        volume_options: VolumeOptions,
        tmpfs_options: TmpfsOptions,
        image_options: ImageOptions,
        cluster_options: Unsupported,
    }

    /// The options of a mount of the type `bind`.
    pub struct BindOptions {} omitempty {
        #[serde(deserialize_with = "optional_word")]
        propagation: Option<Propagation>,
        non_recursive: bool,
        /// Creates the source if it is missing.
        create_mountpoint: bool,
        read_only_non_recursive: bool,
        read_only_force_recursive: bool,
    }

    /// The options of a mount of the type `volume`.
    pub struct VolumeOptions {} omitempty {
        /// Leaves an empty volume empty, instead of filling it from the image.
        no_copy: bool,
        labels: Labels,
        subpath: String,
        driver_config: Driver,
    }

    /// The options of a mount of the type `tmpfs`.
    pub struct TmpfsOptions {} omitempty {
        size_bytes: i64,
        /// Permission bits.
        mode: u32,
        /// Options of mount(8), each as `[NAME]` or `[NAME, VALUE]`.
        options: Vec<Vec<String>>,
    }

    /// The options of a mount of the type `image`.
    pub struct ImageOptions {} omitempty { subpath: String }
}

/// Returns Docker's error message for an unknown mount `Type`.
pub fn unknown_type(text: &str) -> String {
    format!("mount type unknown: `{text}`; use bind, volume, tmpfs or image")
}

fn mount_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<MountType>, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map(Some).map_err(|_| serde::de::Error::custom(unknown_type(&text)))
}
