//! The images of a node: content-addressed blobs, unpacked layers for overlayfs, archives and registries.
//!
//! Nothing becomes visible before its digest is verified and its bytes are on the disk; no layer, however hostile,
//! writes outside of its own directory. This crate mounts nothing and is unaware of containers.
//!
//! A layer is kept twice: unpacked, as a snapshot that containers mount, and as the blob that it came in, so that other nodes can have it
//! from this one under the digest that the manifest names.

mod archive;
mod changes;
mod confined;
mod content;
mod distribution;
mod ensure;
mod feed;
mod hash;
mod image;
mod import;
mod index;
mod layer;
mod manifest;
mod progress;
mod pull;
mod rebuild;
mod registry;
mod remove;
mod snapshot;
mod store;
mod tarball;
mod unpack;
mod upload;
mod whiteouts;

pub use archive::{ARCHIVE_FILES_MAX, LoadError};
pub use changes::ChangeError;
pub use confined::DIRECTORY_PATHS_BYTES_MAX;
pub use content::{ContentError, DOCUMENT_BYTES_MAX};
pub use distribution::Distribution;
pub use ensure::EnsureError;
pub use hash::{Hasher, sha256};
pub use image::{DockerConfig, Healthcheck, Image, Layer, LoadedImage, Removed, RootfsLayers};
pub use import::ImportError;
pub use index::IndexError;
pub use layer::LayerError;
pub use manifest::{IMAGE_LAYERS_MAX, ManifestError};
pub use progress::{LayerState, PROGRESS_EVENTS_MAX, Progress, ProgressSink};
pub use pull::PullError;
pub use registry::connector::Trust;
pub use registry::settings::{
    Mirror, Proxies, RegistrySettings, SharedRegistrySettings, mask_credentials,
};
pub use registry::{AuthHeaderError, RETRIES_MAX, RegistryAuth, RegistryError, RequestError};
pub use remove::remove_tree;
pub use shoal_model::digest::{Algorithm, Digest, DigestError};
pub use shoal_model::reference::{PATH_CHARS_MAX, Reference, ReferenceError, TAG_CHARS_MAX};
pub use store::{
    ImageLease, ImageStore, ImageStoreOptions, LAYERS_AT_ONCE_MAX, OpenError, PrepareError,
    RemoveError, ResolveError, TagError,
};
pub use tarball::{Entry as TarEntry, Kind as TarKind, TarError};
pub use unpack::{
    LAYER_BYTES_MAX, LAYER_ENTRIES_MAX, LAYER_FILE_BYTES_MAX, UnpackError, UnpackLimits,
};
pub use upload::TarUpload;
