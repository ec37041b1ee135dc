//! Parses the documents of an image (indexes, manifest and configuration), whatever their source.

use crate::image::Layer;
use crate::machine::machine_platform;
use crate::manifest::{Document, Manifest, ManifestError, ParsedConfig, layers_of};
use crate::pull::{INDEX_DEPTH_MAX, PullError};
use crate::registry::{Registry, RegistryAuth, RegistryError};
use crate::store::ImageStore;
use bytes::Bytes;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::image::reference::Reference;
use std::io;
use tokio::sync::mpsc;

/// Which images a node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Only an image for this machine's platform is accepted.
    Run,
    /// A single manifest may be for any platform. From an index, the manifest for this machine is
    /// still chosen.
    Keep,
}

/// An image for one platform, without its layers. All of its documents are reachable from one root
/// digest.
#[derive(Debug, Clone)]
pub struct Outline {
    /// The raw documents, in this order: the indexes from the top down, the manifest, and the
    /// configuration.
    pub(super) documents: Vec<(Digest, Vec<u8>)>,
    pub(super) manifest: Digest,
    pub(super) id: Digest,
    pub(super) layers: Vec<Layer>,
}

/// The result of reading an image's documents: its whole outline, or the next document that is
/// missing.
enum Reading {
    Whole(Box<Outline>),
    LacksManifest(Digest),
    LacksConfig(Box<Manifest>),
}

impl Outline {
    /// Follows the references from `top` through `documents`, which are untrusted. Returns `None`
    /// if a document is missing.
    ///
    /// # Errors
    /// The image is malformed, or does not suit the purpose.
    pub fn read(
        top: &Digest,
        documents: &[Vec<u8>],
        purpose: Purpose,
    ) -> Result<Option<Self>, ManifestError> {
        Ok(match read(top, documents, purpose)? {
            Reading::Whole(outline) => Some(*outline),
            Reading::LacksManifest(_) | Reading::LacksConfig(_) => None,
        })
    }

    /// Returns the raw documents, to be sent on to another node.
    pub fn documents(&self) -> Vec<Vec<u8>> {
        self.documents.iter().map(|(_, bytes)| bytes.clone()).collect()
    }

    /// Returns the image's layers, lowest first.
    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }
}

fn read(top: &Digest, documents: &[Vec<u8>], purpose: Purpose) -> Result<Reading, ManifestError> {
    let at_hand: Vec<_> = documents.iter().map(|bytes| (sha256(bytes), bytes)).collect();
    let find = |digest: &Digest| at_hand.iter().find(|(own, _)| own == digest).map(|it| it.1);
    let machine = machine_platform();
    let mut next = top.clone();
    let mut chain = Vec::new();
    for _ in 0..INDEX_DEPTH_MAX {
        let Some(bytes) = find(&next) else { return Ok(Reading::LacksManifest(next)) };
        chain.push((next.clone(), bytes.clone()));
        let manifest = match Document::parse(bytes)? {
            Document::Manifest(manifest) => manifest,
            Document::Index(index) => {
                next = index.select(&machine)?.digest.clone();
                continue;
            }
        };
        let id = manifest.config.digest.clone();
        let Some(bytes) = find(&id) else { return Ok(Reading::LacksConfig(Box::new(manifest))) };
        let config = ParsedConfig::parse(bytes)?;
        if purpose == Purpose::Run || next != *top {
            config.check_platform(&machine)?;
        }
        chain.push((id.clone(), bytes.clone()));
        let layers = layers_of(&manifest, &config)?;
        let outline = Outline { documents: chain, manifest: next, id, layers };
        return Ok(Reading::Whole(Box::new(outline)));
    }
    Err(ManifestError::NotAnImage { media_type: "index of indexes".to_owned() })
}

/// The repository of an image in its registry, or in a mirror.
pub struct Upstream(Registry);

impl Upstream {
    /// Sends a blob of `total` bytes from `offset` on. The receiver checks the digest.
    ///
    /// # Errors
    /// [`RegistryError`].
    pub async fn blob(
        &self,
        digest: &Digest,
        (offset, total): (u64, u64),
        sender: mpsc::Sender<io::Result<Bytes>>,
    ) -> Result<(), RegistryError> {
        self.0.blob_from(digest, (offset, total), sender, |_| {}).await
    }
}

impl ImageStore {
    /// Reads the documents of an image from its registry.
    ///
    /// # Errors
    /// [`PullError`].
    pub async fn upstream(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<(Upstream, Outline), PullError> {
        let (registry, top) = Registry::connect(&self.inner.options, name, auth).await?;
        let mut documents = vec![top.bytes.to_vec()];
        let unusable = |err| PullError::Manifest { reference: name.familiar(), err };
        for _ in 0..=INDEX_DEPTH_MAX {
            documents.push(
                match read(&top.digest, &documents, Purpose::Run).map_err(unusable)? {
                    Reading::Whole(outline) => return Ok((Upstream(registry), *outline)),
                    Reading::LacksManifest(digest) => {
                        registry.manifest(Some(&digest), None).await?.bytes.to_vec()
                    }
                    Reading::LacksConfig(manifest) => {
                        let config = manifest.config;
                        registry.document(&config.digest, config.size).await?
                    }
                },
            );
        }
        Err(unusable(ManifestError::NotAnImage { media_type: "document without SHA-256".into() }))
    }
}
