//! Images in a cluster: reports to the leader, and requests between nodes. See
//! docs/explanations/images-in-a-cluster.md.
//!
//! An image is known by the digest that its name is pinned to: that of a manifest or of an index.

use crate::cluster::node::{KeyDigest, Node};
use crate::codec::Added;
use crate::image::digest::Digest;
use crate::image::reference::Reference;
use crate::image::stack_images::StackHoldings;
use crate::spec::Platform;
use crate::{NodeId, NodeRole, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

/// The size of a piece, the unit in which blobs are transferred. Only the last piece of a blob is
/// shorter.
pub const PIECE_BYTES: u64 = 256 << 10;

/// Maximum number of images that a node announces.
pub const HOLDINGS_MAX: usize = 4096;

/// Maximum number of names, and of digests, that are announced for one image.
pub const NAMES_PER_IMAGE_MAX: usize = 32;

/// Maximum number of platforms that are announced for one image.
pub const PLATFORMS_PER_IMAGE_MAX: usize = 32;

/// A node that has received no data for this long counts as starved, and may be told to pull from
/// the registry.
pub const STARVED_AFTER_MS: u64 = 5_000;

/// While any node has this label, image names that were assigned only on workers are ignored.
pub const MANAGERS_ONLY_LABEL: &str = "shoal.images-from-managers-only";

/// A worker with this label shares build steps with the managers, in both directions. Its images
/// replace older ones of the same name.
pub const BUILDER_LABEL: &str = "shoal.builder";

impl Node {
    /// Whether the node is trusted with the sources, secrets and results of builds: a manager, or a
    /// worker with the label [`BUILDER_LABEL`].
    pub fn is_builder(&self) -> bool {
        self.spec.role == NodeRole::Manager
            || self.manager.is_some()
            || self.spec.labels.contains_key(BUILDER_LABEL)
    }
}

/// The first frame of [`crate::rpc::Method::Images`], from a node to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageRequest {
    /// Reports the node's images. The node sends a new list after every change. The responses are
    /// [`ImageDirectives`].
    Announce(Vec<HeldImage>),
    /// Resolves a name to an image. The answer is an `Option<NameClaims>`.
    Resolve(Reference),
    /// Sent repeatedly while the node downloads an image. The response is a [`DownloadPlan`].
    Download(DownloadState),
    /// Asks whether `peer` may download this image, which has these tags on the requesting node.
    /// The response is a `bool`.
    Permit {
        peer: NodeId,
        image: Digest,
        tags: Vec<Reference>,
        /// The digest of the public key that `peer` has presented.
        key: Option<KeyDigest>,
    },
    /// Sent by a manager to allow every node to download this image for one minute. The response is
    /// `()`.
    Release(Digest),
    /// The other nodes that this one shares build steps with. The answer is a `Vec<ImagePeer>`.
    Builders,
    /// Asks which of these images, and which of the node's volumes, services still need. The
    /// response is [`Needs`].
    Needs(Vec<HeldImage>),
    /// A manager asks whether the images of a service would survive the loss of a node. The answer
    /// is a [`SecondCopy`].
    SecondCopy(ServiceId),
    /// A manager asks whether this image exists only in the cluster and in no registry. The
    /// response is an `Option<bool>`, which is `None` if no node has the image.
    IsHomeMade(Digest),
    /// A manager asks for the nodes' architectures. The response is a `BTreeSet<String>`. A leader
    /// below level 9 does not respond.
    Architectures,
    /// Asks which of the node's stack images and stack build caches can be removed. The response is
    /// [`crate::image::stack_images::StackLeftovers`]. A leader below level 9 does not respond.
    Leftovers(StackHoldings),
}

/// An image on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldImage {
    pub pin: Pin,
    /// Further digests under which the node can serve the image.
    pub aliases: Vec<Digest>,
    /// The image's names and how each came to the node. Names with a tag come first.
    pub names: Vec<(Reference, Provenance)>,
    /// Whether no registry is known to have the image.
    pub home_made: bool,
    /// The cluster brought the image to this node and it has no tag, so the cluster may remove it.
    pub borrowed: bool,
    /// When each of `names` was assigned, by the node's clock. Zero if the time is unknown, or the
    /// name was not assigned on this node.
    pub named_at: Vec<Timestamp>,
    /// For a tagged image, a digest of its layers and settings. Two imports of the same archive
    /// have the same value.
    pub essence: Option<Digest>,
    /// Set if the node can also serve the image for architectures other than that of `pin`.
    #[serde(default, with = "Added::<9, 580>")]
    pub index: Option<IndexPin>,
}

impl HeldImage {
    /// Returns every digest that identifies the image.
    pub fn digests(&self) -> impl Iterator<Item = &Digest> {
        std::iter::once(&self.pin.digest).chain(&self.aliases)
    }

    /// Whether the image was pulled from the registry repository that `name` refers to.
    pub fn is_pulled_from(&self, name: &Reference) -> bool {
        let mut pulled = self.names.iter().filter(|(_, how)| *how == Provenance::Pulled);
        pulled.any(|(own, _)| own.registry() == name.registry() && own.path() == name.path())
    }
}

/// The manifest of an image for one platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub digest: Digest,
    pub media_type: String,
    pub bytes: u64,
    pub platform: Platform,
}

/// The index of an image for several architectures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPin {
    pub digest: Digest,
    pub media_type: String,
    pub bytes: u64,
    /// One manifest for each architecture that the node has, and at most
    /// [`PLATFORMS_PER_IMAGE_MAX`].
    pub manifests: Vec<Pin>,
}

impl IndexPin {
    /// Whether the image is available for this platform.
    pub fn has(&self, platform: &Platform) -> bool {
        self.manifests.iter().any(|manifest| manifest.platform == *platform)
    }
}

/// How a node obtained an image name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Provenance {
    /// The name was given by a build, commit, load, import or tag on this node.
    Made,
    /// The name came from a registry, perhaps through other nodes.
    Pulled,
    /// The name was copied from the node that made the image.
    Copied,
}

/// The highest-priority candidate images for a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameClaims {
    pub rank: Priority,
    /// One entry for each distinct image that has the name, with the name of a node that has that
    /// image. More than one entry means a conflict. Entries from trusted nodes come first, starting
    /// with the newest.
    pub claims: Vec<(String, Pin)>,
    /// The latest [`HeldImage::named_at`] among the claims.
    pub newest: Timestamp,
    /// The [`HeldImage::essence`] of the only claim.
    pub essence: Option<Digest>,
    /// The [`HeldImage::index`] of the first claim.
    #[serde(default, with = "Added::<9, 581>")]
    pub index: Option<IndexPin>,
}

/// The priority of a candidate image for a name, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Rank")]
pub enum Priority {
    MadeOnManager,
    PulledOnManager,
    MadeOnWorker,
    /// A manager has a copy of the image from another node, or the name includes a digest.
    Copy,
}

/// The state of a node that is downloading an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownloadState {
    pub image: Digest,
    /// The image's name, as the task gives it.
    pub name: Reference,
    pub registry: RegistryUse,
    /// See [`STARVED_AFTER_MS`].
    pub starved: bool,
    /// The nodes that have sent this node wrong data.
    pub dropped: Vec<NodeId>,
}

/// Whether a node can fetch, or is fetching, an image from its registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryUse {
    /// The node has failed to get the image from the registry, or must not ask it.
    Unable,
    Able,
    Fetching,
}

/// Where a node downloads an image from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownloadPlan {
    pub sources: Vec<ImagePeer>,
    /// Whether this node is the one that is to fetch the image from the registry.
    pub fetch: bool,
    /// Whether the leader has had time to receive reports from every node.
    pub settled: bool,
    /// Whether some nodes have the image, but none of them pulled it from the registry.
    pub home_made: bool,
}

/// A node that has an image, or parts of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePeer {
    pub node_id: NodeId,
    /// The address of the node's bulk port.
    pub addr: SocketAddr,
    /// Whether the node has the whole image or reads it from the registry. Other sources only relay
    /// pieces.
    pub origin: bool,
    /// The key that the node must present.
    pub key: Option<KeyDigest>,
}

/// The instructions about images that the leader sends to a node periodically.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageDirectives {
    /// Images that the cluster copied to this node and no longer needs there, by [`Pin::digest`].
    pub idle: Vec<(Digest, Need)>,
    /// Service images that exist on only one node. This node should fetch a second copy.
    pub spares: Vec<Reference>,
    /// The images and volumes that services need on this node. `None` if the leader's version is
    /// too old to report them.
    pub needs: Option<Needs>,
}

/// The images and volumes that services need on one node, whether or not a container uses them now.
/// Local cleanup commands don't remove them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// Images that a service runs or can roll back to, as its spec names them, each with the name
    /// of one such service.
    pub images: BTreeMap<Reference, String>,
    /// The names of volumes.
    pub volumes: BTreeSet<String>,
}

/// Whether each of a service's images that is in no registry exists on at least two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecondCopy {
    /// The images are on two nodes, or a second copy would not help.
    Done,
    /// The leader has not heard from all nodes yet.
    Unknown,
    /// Only the node named `holder` has `image`.
    Missing { image: Reference, holder: String, progress: CopyProgress },
}

/// The progress of making a second copy of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyProgress {
    /// No other manager of the image's architecture is up.
    Impossible,
    /// A manager has been told to fetch the image, but has not started. It never starts if its disk
    /// is too full.
    Ordered,
    Transferring,
}

/// How strongly services need an image, from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Need {
    Nothing,
    /// A rollback would use the image.
    Previous,
    Present,
}

/// The SHA-256 hash of a piece.
pub type PieceHash = [u8; 32];

/// The first frame of [`crate::rpc::Method::Pieces`], between any two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests an image's index, manifest and configuration. The response is a `Vec<Vec<u8>>`.
    Documents(Digest),
    /// Subscribes to the pieces of these blobs that the node has. As the node receives pieces, it
    /// responds with lists of them: `Vec<(Piece, PieceHash)>`.
    Watch { image: Digest, blobs: Vec<Digest> },
    /// Asks for one piece, while a watch is open. The answer is a [`PieceReply`].
    Piece {
        image: Digest,
        blob: Digest,
        index: u32,
        hash: PieceHash,
        /// True if the caller knows of no relaying node that has the piece.
        scarce: bool,
    },
    /// Requests the cached build step with this key. The response is an `Option<BuiltStep>`. If the
    /// caller then sends `()`, the layer's blob follows, outside of any frame.
    Step(Digest),
}

/// The result of a build step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuiltStep {
    pub created: Timestamp,
    /// The digest of the step's layer tar, and the size of the blob in bytes. `None` if the step
    /// changed no file.
    pub layer: Option<(Digest, u64)>,
}

/// Identifies one piece of a blob listed in a `PeerRequest::Watch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Piece {
    /// The blob's index in the `blobs` of `PeerRequest::Watch`.
    pub blob: u8,
    pub index: u32,
}

/// The answer to a request for a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PieceReply {
    /// The piece's bytes follow, outside of any frame. The caller closes its side once it has them.
    Granted,
    /// Another node is already downloading the piece, and will relay it.
    Taken,
    /// The node is already uploading as much as it can.
    Full,
}

/// [`crate::rpc::Method::TakeImage`]: a manager has a node get an image from the others. The answer
/// is the number of bytes that were missing there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeImage {
    /// The image's name, with the tag that it is to have, if any.
    pub name: Reference,
    pub image: Digest,
}

/// A number that looks random but depends only on `value`. It breaks ties differently on each node.
pub fn scatter(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
