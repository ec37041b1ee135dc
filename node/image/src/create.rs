//! Creates an image from existing layers, at most one new layer, and a configuration.

use crate::config::{HistoryLine, NewConfig, sorted_json};
use crate::content::ContentError;
use crate::feed::feed_archive;
use crate::image::{Image, Layer, machine_of};
use crate::index::{ImageRecord, Index, KeepReason};
use crate::layer::{LayerError, LayerInput, LayerJob, stage_layer};
use crate::machine::machine_platform;
use crate::manifest::{ManifestError, ParsedConfig, RootFs, descriptor, synthesise};
use crate::snapshot::{chain_ids, rechain};
use crate::store::{Hold, ImageLease, ImageStore, Inner, ResolveError, layer_names};
use bytes::Bytes;
use serde_json::Value;
use shoal_dockerfile::{InstructionError, Settings};
use shoal_model::Timestamp;
use shoal_model::image::digest::DOCUMENT_BYTES_MAX;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use std::io;
use std::sync::Arc;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;

/// Why an image could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// An instruction given with `--change` is invalid.
    #[error(transparent)]
    Change(#[from] InstructionError),
    #[error("failed to store the new layer")]
    Layer(#[from] LayerError),
    #[error("the new image would be invalid")]
    Config(#[from] ManifestError),
    #[error("refusing to create a tag with a digest reference")]
    DigestReference,
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The image was removed concurrently.
    #[error(transparent)]
    Gone(#[from] ResolveError),
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

/// The parts of a new image.
#[derive(Debug)]
pub struct NewImage {
    /// The image configuration, as a JSON object. The store fills in its `rootfs` field.
    pub config: Value,
    /// The base layers, from images on which the caller holds leases. A layer whose lower layers
    /// have changed is unpacked when it is first needed.
    pub below: Vec<Layer>,
    /// The tar of a new top layer. If it has no entries, no layer is added, and the last history
    /// entry is marked as empty.
    pub layer: Option<mpsc::Receiver<io::Result<Bytes>>>,
    pub role: Role,
}

/// The purpose of a new image.
#[derive(Debug)]
pub enum Role {
    Listed {
        names: Vec<Reference>,
        parent: Option<Digest>,
    },
    /// The result of a build step. It is found only by its id, and stays until
    /// [`ImageStore::remove_steps`].
    Step,
}

/// The options of an import.
#[derive(Debug, Default)]
pub struct Import {
    pub name: Option<Reference>,
    /// Dockerfile instructions.
    pub changes: Vec<String>,
    /// The comment for the image's history.
    pub message: String,
    /// The image's platform. `None` means this machine's platform.
    pub platform: Option<Platform>,
}

impl ImageStore {
    /// Imports a tar, plain or compressed, as an image with one layer.
    pub async fn import(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        import: Import,
    ) -> Result<Image, CreateError> {
        let mut settings = Settings::default();
        let changes = import.changes;
        let change = move || settings.change(&changes).map(|()| settings);
        let settings = shoal_spawn::spawn_blocking(change).await??;
        let now = Timestamp::from(std::time::SystemTime::now()).rfc3339();
        let platform = import.platform.unwrap_or_else(machine_platform);
        let line = HistoryLine {
            created: Some(now.clone()),
            comment: Some(import.message),
            ..HistoryLine::default()
        };
        let config = NewConfig {
            machine: machine_of(&platform),
            created: Some(now),
            config: settings.fields,
            history: vec![line.into()],
            ..NewConfig::default()
        };
        let role = Role::Listed { names: import.name.into_iter().collect(), parent: None };
        let wanted = Arc::new(());
        let layer = feed_archive(tar, &wanted).await.map_err(LayerError::Read)?;
        let new = NewImage { config: config.into(), below: Vec::new(), layer: Some(layer), role };
        Ok(self.create(new, "an import").await?.0)
    }

    /// Creates an image, with a lease for `holder`. The image is durable when this returns, and
    /// invisible until then.
    pub async fn create(
        &self,
        new: NewImage,
        holder: &'static str,
    ) -> Result<(Image, ImageLease), CreateError> {
        let inner = Arc::clone(&self.inner);
        let lease = shoal_spawn::spawn_blocking(move || create(&inner, new, holder)).await??;
        Ok((self.resolve(&lease.image.to_string())?, lease))
    }
}

fn create(inner: &Arc<Inner>, new: NewImage, holder: &str) -> Result<ImageLease, CreateError> {
    let NewImage { mut config, below: mut layers, layer, role } = new;
    if matches!(&role, Role::Listed { names, .. } if names.iter().any(|name| name.digest().is_some()))
    {
        return Err(CreateError::DigestReference);
    }
    rechain(&mut layers);
    let _below = inner.hold(layer_names(&layers));
    let top =
        layer.map(|tar| add_layer(inner, LayerInput::Stream(tar), &mut layers)).transpose()?;
    if let Some(None) = top
        && let Some(line) =
            config.get_mut("history").and_then(|lines| lines.as_array_mut()?.last_mut())
    {
        HistoryLine::mark_empty(line);
    }
    config["rootfs"] = sorted_json(&RootFs::of(layers.iter().map(|layer| layer.diff_id.clone())));
    let config = config.to_string().into_bytes();
    let id = sha256(&config);
    let size = config.len() as u64;
    if size > DOCUMENT_BYTES_MAX {
        return Err(ContentError::DocumentTooLarge { digest: id, size }.into());
    }
    ParsedConfig::parse(&config)?;
    let blobs = layers
        .iter()
        .map(|layer| descriptor(oci_type(layer), layer.blob.clone(), layer.blob_bytes));
    let manifest = serde_json::to_vec(&synthesise((&id, size), blobs.collect()))
        .map_err(|err| ManifestError::Malformed { what: "manifest", err })?;
    let _documents = inner.hold(vec![id.clone(), sha256(&manifest)]);
    inner.content.put_document(&config)?;
    let record = ImageRecord { manifest: inner.content.put_document(&manifest)?, layers };
    inner.change(|index| {
        let is_new = !index.images.contains_key(&id);
        index.images.entry(id.clone()).or_insert(record);
        role.assign(index, &id, is_new);
        Ok(inner.lease(&id, holder))
    })
}

impl Role {
    pub(crate) fn assign(self, index: &mut Index, id: &Digest, is_new: bool) {
        match self {
            Self::Step if is_new => index.notes_mut(id).standing = KeepReason::Step,
            Self::Step => {}
            Self::Listed { names, parent } => {
                // Only an image that already existed can be a parent, so the parent links never
                // form a cycle.
                if is_new {
                    index.notes_mut(id).parent =
                        parent.filter(|parent| *index.standing(parent) == KeepReason::Listed);
                }
                index.notes_mut(id).standing = KeepReason::Listed;
                names.into_iter().for_each(|name| index.tag(id, name));
            }
        }
    }
}

/// Adds a new top layer. Returns `None` if the layer is empty and was left out.
fn add_layer(
    inner: &Arc<Inner>,
    source: LayerInput,
    layers: &mut Vec<Layer>,
) -> Result<Option<Hold>, CreateError> {
    let job = LayerJob {
        source,
        blob: None,
        blob_bytes: None,
        diff_id: None,
        keep: true,
        limits: inner.options.limits,
        cancelled: Arc::default(),
        on_bytes: Box::new(|_| {}),
    };
    let staged = stage_layer(&inner.content, job)?;
    if staged.info.entries == 0 && !layers.is_empty() {
        return Ok(None);
    }
    let diff_ids: Vec<_> =
        layers.iter().map(|layer| &layer.diff_id).chain([&staged.diff_id]).cloned().collect();
    let mut chains = chain_ids(&diff_ids);
    let layer = Layer {
        blob: staged.blob_digest.clone(),
        media_type: staged.media_type.to_owned(),
        blob_bytes: staged.blob_bytes,
        diff_id: staged.diff_id.clone(),
        chain_id: chains.remove(layers.len()),
        unpacked_bytes: staged.info.bytes,
    };
    let hold = inner.hold(layer_names(std::slice::from_ref(&layer)));
    let _alone = inner.layer_lock(&layer.chain_id).blocking_lock_owned();
    inner.content.commit_layer(staged, &layer.chain_id, &chains)?;
    layers.push(layer);
    Ok(Some(hold))
}

/// Returns the layer's OCI media type. An OCI manifest must not use Docker's media types for the
/// same formats.
pub(crate) fn oci_type(layer: &Layer) -> &str {
    match layer.media_type.strip_prefix("application/vnd.docker.image.rootfs.diff.") {
        Some("tar") => "application/vnd.oci.image.layer.v1.tar",
        Some("tar.gzip") => "application/vnd.oci.image.layer.v1.tar+gzip",
        _ => &layer.media_type,
    }
}
