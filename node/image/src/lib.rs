//! The images of a node: content-addressed blobs, unpacked layers for overlayfs, archives and registries.
//!
//! Nothing becomes visible before its digest is verified and its bytes are on the disk; no layer, however hostile,
//! writes outside of its own directory. This crate mounts nothing and is unaware of containers.
//!
//! A layer is kept twice: unpacked, as a snapshot that containers mount, and as the blob that it came in, so that other nodes can have it
//! from this one under the digest that the manifest names.

mod archive;
mod assemble;
mod attestation;
mod compress;
mod config;
mod content;
mod create;
mod distribution;
mod ensure;
mod feed;
mod image;
mod index;
mod layer;
mod manifest;
mod progress;
mod pull;
mod push;
mod rebuild;
mod registry;
mod remote;
mod removal;
mod save;
pub mod share;
mod snapshot;
mod store;
mod variants;
mod verify;

pub use archive::{ARCHIVE_FILES_MAX, LoadError};
pub use assemble::Form;
pub use attestation::Attestation;
pub use compress::Codec;
pub use config::{HistoryLine, NewConfig, sorted_json};
pub use content::ContentError;
pub use create::{CreateError, Import, NewImage, Role};
pub use distribution::Distribution;
pub use ensure::EnsureError;
pub use feed::ChunkReader;
pub use image::{DockerConfig, Healthcheck, Image, Layer, LoadedImage, Removed, RootfsLayers};
pub use image::{machine_of, platform_of};
pub use index::IndexError;
pub use layer::LayerError;
pub use manifest::{IMAGE_LAYERS_MAX, ManifestError};
pub use progress::{LayerState, PROGRESS_EVENTS_MAX, Progress, ProgressSink};
pub use pull::PullError;
pub use push::{Push, PushError, Pushed};
pub use registry::settings::{Mirror, RegistrySettings, SharedRegistrySettings};
pub use registry::{AuthHeaderError, RETRIES_MAX, RegistryAuth, RegistryError, SearchResult};
pub use remote::{Blob, RemoteImage};
pub use removal::{Removal, RemoveError};
pub use shoal_model::digest::{Algorithm, DOCUMENT_BYTES_MAX, Digest, DigestError};
pub use shoal_model::hash::{Hasher, sha256};
pub use shoal_model::reference::{
    LAYOUT_SCHEME, PATH_CHARS_MAX, Reference, ReferenceError, TAG_CHARS_MAX,
};
pub use store::{
    ImageLease, ImageStore, ImageStoreOptions, LAYERS_AT_ONCE_MAX, OpenError, PrepareError,
    ResolveError, TagError,
};
pub use variants::{Variant, Variants};
