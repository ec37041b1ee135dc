//! The images of a node: content-addressed blobs, unpacked layers for overlayfs, archives and
//! registries.
//!
//! A layer is kept twice. Containers mount the unpacked form, which is called a snapshot. The blob
//! in which the layer arrived is kept too, so that other nodes can fetch it from here under the
//! digest that the manifest names.
//!
//! # Modules
//!
//! * `store` is the entry point. It holds the images, their names and their users.
//! * `registry`, `pull`, `push` and `variants` talk to registries and choose among platforms. See
//!   docs/reference/registries.md.
//! * `archive` and `save` read and write the archives of `docker load` and `docker save`.
//! * `assemble` gives a built image its index, its annotations and its media types. `attestation`
//!   adds in-toto statements about it.
//! * `verify` checks that a blob contains the layer that an image's configuration declares.
//! * `share` offers images to other nodes, and receives images in chunks. It knows nothing of the
//!   nodes themselves, and never trusts the source of a chunk.
//!
//! # What it never does
//!
//! This crate mounts nothing, knows nothing of containers, and writes nothing outside of the
//! store's own directory.
//!
//! # Invariants
//!
//! * A file is moved to its final path only after its digest was verified and its bytes were
//!   synced.
//! * No layer, however hostile, writes outside of its own directory.
//! * A push changes only manifests that no registry has yet, so a pulled image keeps its digest.
//! * The store has one manifest and one index for each image id. Built images that are packaged
//!   differently therefore get different ids.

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
mod machine;
mod manifest;
mod progress;
mod project_files;
mod pull;
mod push;
mod rebuild;
mod registry;
mod registry_settings;
mod remote;
mod removal;
mod save;
pub mod share;
mod snapshot;
mod store;
mod variants;
mod verify;

pub use archive::{ARCHIVE_FILES_MAX, LoadError};
pub use assemble::{AnnotationError, Form};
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
pub use machine::machine_platform;
pub use manifest::{IMAGE_LAYERS_MAX, ManifestError};
pub use progress::{LayerState, PROGRESS_EVENTS_MAX, Progress, ProgressSink};
pub use pull::PullError;
pub use push::{Push, PushError, Pushed};
pub use registry::{AuthHeaderError, RETRIES_MAX, RegistryAuth, RegistryError, SearchResult};
pub use registry_settings::{InvalidAddress, Mirror, RegistrySettings, SharedRegistrySettings};
pub use remote::{Blob, RemoteImage};
pub use removal::{Removal, RemoveError};
pub use shoal_http::Reach;
pub use shoal_model::image::digest::{Algorithm, DOCUMENT_BYTES_MAX, Digest, DigestError};
pub use shoal_model::image::hash::{Hasher, sha256};
pub use shoal_model::image::reference::{
    LAYOUT_SCHEME, PATH_CHARS_MAX, Reference, ReferenceError, TAG_CHARS_MAX,
};
pub use store::{
    ImageLease, ImageStore, ImageStoreOptions, LAYERS_AT_ONCE_MAX, OpenError, PrepareError,
    ResolveError, TagError,
};
pub use variants::{Variant, Variants};
