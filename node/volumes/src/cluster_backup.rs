//! Stores the cluster's own state in a backup repository, along with the images that no registry
//! has.
//!
//! A restic snapshot contains one tar file: `backup.key` and `cluster.bak`, in the form that
//! `shoal swarm restore --key-file` reads, followed by the entries of an image archive. The file is
//! streamed both for backup and for restore. So it needs no space on a manager's disk, and leaves
//! nothing there that autolock would have to seal.

use crate::error::{Result, VolumeError};
use crate::promise::Promises;
use crate::restic::{Content, Restic, Snapshot};
use crate::retention::{self, Series};
use crate::review::{self, BACKUP, Expected, Review, caveat};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use shoal_engine::EngineHandle;
use shoal_model::cluster::{Redacted, UnlockKey};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::primitives::error::chain;
use shoal_model::volume::catalog::Hold;
use shoal_model::volume::checks::CheckOutcome;
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::policy::ClusterBackupPolicy;
use shoal_model::volume::status::MadeBackup;
use shoal_model::{Cluster, NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStdout;

/// The tag of every backup of a cluster.
const TAG: &str = "shoal-cluster";
/// The keys of the tags with the cluster's id and the number of images.
const ID: &str = "cluster-id";
const IMAGES: &str = "images";
const FILE: &str = "cluster.tar";
const KEY_ENTRY: &str = "backup.key";
const STATE_ENTRY: &str = "cluster.bak";
const KEY_PREFIX: &str = "SWMKEY-1-";
const BLOCK_BYTES: usize = 512;
/// Maximum size of the cluster state, which is verified in memory.
const STATE_BYTES_MAX: u64 = 2 << 30;

/// The cluster's encrypted state, with its key.
pub struct SealedState {
    pub key: UnlockKey,
    pub bytes: Vec<u8>,
}

/// The contents of a cluster backup.
pub struct Contents {
    pub state: SealedState,
    pub at: Timestamp,
    /// The ids of images on this node, with their tags.
    pub images: BTreeMap<Digest, BTreeSet<Reference>>,
    /// A warning that says which images are missing, and why.
    pub warning: Option<String>,
}

/// The parameters for creating or checking a cluster's backups.
#[derive(Clone, Copy)]
pub struct Order<'a> {
    pub cluster: &'a Cluster,
    pub policy: &'a ClusterBackupPolicy,
    pub hold: Option<Hold>,
    /// The leader, which does the work.
    pub node_id: NodeId,
    /// The leader's [`shoal_model::NodeDescription::moved_at`].
    pub moved_at: Option<Timestamp>,
}

impl<'a> Order<'a> {
    /// The tag that all snapshots of this cluster have.
    fn tag(self) -> String {
        format!("{ID}={}", self.cluster.id)
    }

    const fn expected(self) -> Expected<'a> {
        Expected {
            backups: &self.cluster.backups,
            keep: self.policy.keep,
            hold: self.hold,
            node_id: self.node_id,
            on_disk: None,
        }
    }
}

/// Creates a backup, and removes the backups that are not to be retained.
pub fn write<'a>(
    engine: &'a EngineHandle,
    order: Order<'a>,
    credentials: &'a Credentials,
    Contents { state, at, images, warning }: Contents,
) -> BoxFuture<'a, Result<MadeBackup>> {
    Box::pin(async move {
        let Order { cluster, policy, node_id, .. } = order;
        let restic = Restic::new(&policy.repository.location, credentials)?.on_node(
            node_id,
            order.moved_at,
            engine.node_group(),
        );
        restic.keep_out_of(&engine.options().data_root).await?;
        let is_there = restic.exists().await?;
        // `on_another_node` is true, because any manager may have been the leader at the last
        // backup.
        let begun = if is_there { None } else { restic.create(&cluster.backups, true).await? };
        let key = format!("{KEY_PREFIX}{}\n", BASE64_STANDARD_NO_PAD.encode(state.key.0));
        let head = [entry(KEY_ENTRY, key.into_bytes(), at)?, entry(STATE_ENTRY, state.bytes, at)?];
        let feed = || {
            let archive = engine.image_store().save_each(images.clone());
            let mut archive = archive.map_err(|err| VolumeError::Failed(chain(&err)))?;
            let head = stream::iter(head.concat().into_iter().map(Ok));
            Ok(head.chain(stream::poll_fn(move |context| archive.poll_recv(context))).boxed())
        };
        let mut review = Review::before_backup(&restic, &order.tag(), order.expected()).await;
        let mut tags = vec![TAG.to_owned(), order.tag(), format!("{IMAGES}={}", images.len())];
        tags.extend(cluster.backups.wanted.map(|id| format!("{BACKUP}={id}")));
        tags.extend(review.caveat_tag());
        let mut made = restic.back_up(Content::File(FILE, &feed), &tags, at).await?;
        review.add(&mut made, &tags, at);
        let series = Series {
            restic: &restic,
            review: &review,
            keep: policy.keep,
            promises: Promises::default(),
            earlier: &cluster.backups,
            spared: vec![made.snapshot.clone()],
            is_live: false,
        };
        let mut warnings: Vec<_> = begun.into_iter().chain(warning).collect();
        for removal in retention::choose(&[series], true, at) {
            warnings.extend(removal.carry_out(&restic).await);
        }
        made.is_append_only = restic.is_append_only();
        warnings.iter().for_each(|text| made.warn(text));
        Ok(made)
    })
}

/// Checks the repository.
pub fn check<'a>(
    order: Order<'a>,
    credentials: &'a Credentials,
) -> BoxFuture<'a, Result<CheckOutcome>> {
    Box::pin(async move {
        let restic = Restic::new(&order.policy.repository.location, credentials)?;
        review::check(&restic, &order.tag(), order.expected()).await
    })
}

/// One backup in a repository.
pub struct Found {
    restic: Restic,
    snapshot: Snapshot,
}

impl Found {
    /// Finds the snapshot whose id begins with `start`, or else the newest.
    pub fn find<'a>(
        location: &'a str,
        credentials: &'a Credentials,
        start: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let restic = Restic::new(location, credentials)?;
            let mut fitting = restic.snapshots(TAG, start.is_none()).await?;
            fitting.retain(|snapshot| start.is_none_or(|start| snapshot.id.starts_with(start)));
            let refused = |why| {
                VolumeError::Failed(format!(
                    "repository `{location}` has {why}: see `restic snapshots`"
                ))
            };
            let snapshot = fitting.pop().ok_or_else(|| refused("no matching cluster backup"))?;
            if fitting.iter().any(|other| start.is_some() || other.tag(ID) != snapshot.tag(ID)) {
                return Err(refused(
                    "backups of several clusters, or several matching backups; choose one with \
                     `--snapshot`",
                ));
            }
            if start.is_none() {
                require_undisputed(&snapshot, &fitting)?;
            }
            Ok(Self { restic, snapshot })
        })
    }

    /// Reads the cluster's state from this backup.
    pub fn state(&self) -> BoxFuture<'_, Result<SealedState>> {
        Box::pin(
            self.restic.read(&self.snapshot, FILE, async |mut file| read_state(&mut file).await),
        )
    }

    /// Loads the backup's images into this node's store. Their content is checked against their
    /// digests.
    pub fn load_images<'a>(&'a self, engine: &'a EngineHandle) -> BoxFuture<'a, Result<()>> {
        if self.snapshot.tag(IMAGES).is_some_and(|count| count == "0") {
            return Box::pin(async { Ok(()) });
        }
        Box::pin(self.restic.read(&self.snapshot, FILE, move |mut file| async move {
            read_state(&mut file).await?;
            engine.image_load(file, Vec::new(), Default::default()).await?;
            Ok(())
        }))
    }
}

/// Rejects the newest backup if it is marked with a caveat. A restore test, or a server that was
/// rolled back, creates backups that are the newest but contain an old state.
fn require_undisputed(newest: &Snapshot, earlier: &[Snapshot]) -> Result<()> {
    let Some(doubt) = caveat(newest) else { return Ok(()) };
    let line = |Snapshot { id, at, host, .. }: &Snapshot| {
        format!("{id:.8} of {}, made on {host}", at.format("%F %T UTC"))
    };
    let plain = earlier.iter().rfind(|snapshot| caveat(snapshot).is_none());
    let plain =
        plain.map(|plain| format!(", and the latest without such a warning is {}", line(plain)));
    Err(VolumeError::Failed(format!(
        "the newest backup, {}, is {}{}: choose one with `--snapshot`",
        line(newest),
        doubt.describe(),
        plain.unwrap_or_default()
    )))
}

/// A file in a tar archive: its header, its content and its padding.
fn entry(name: &str, content: Vec<u8>, at: Timestamp) -> Result<[Bytes; 3]> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name).map_err(VolumeError::disk("pack", name))?;
    header.set_size(content.len() as u64);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(at.seconds().try_into().unwrap_or(0));
    header.set_cksum();
    let padding = vec![0; content.len().next_multiple_of(BLOCK_BYTES) - content.len()];
    Ok([header.as_bytes().to_vec().into(), content.into(), padding.into()])
}

async fn read_state(file: &mut ChildStdout) -> Result<SealedState> {
    let text = read_entry(file, KEY_ENTRY).await.map_err(VolumeError::disk("read", KEY_ENTRY))?;
    let text = text.trim_ascii().strip_prefix(KEY_PREFIX.as_bytes());
    let key = text.and_then(|rest| BASE64_STANDARD_NO_PAD.decode(rest).ok()?.try_into().ok());
    let key = key.ok_or_else(|| {
        VolumeError::Failed(format!("`{KEY_ENTRY}` in the backup is not a valid key"))
    })?;
    let bytes =
        read_entry(file, STATE_ENTRY).await.map_err(VolumeError::disk("read", STATE_ENTRY))?;
    Ok(SealedState { key: Redacted(key), bytes })
}

async fn read_entry(file: &mut ChildStdout, name: &str) -> io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    file.read_exact(header.as_mut_bytes()).await?;
    let size = header.entry_size()?;
    if *header.path_bytes() != *name.as_bytes() || size > STATE_BYTES_MAX {
        return Err(io::Error::other("the snapshot is not a backup of a cluster"));
    }
    let mut content = Vec::new();
    let padded = size.next_multiple_of(BLOCK_BYTES as u64);
    if (file.take(padded).read_to_end(&mut content).await? as u64) < padded {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    content.truncate(size.try_into().unwrap_or(usize::MAX));
    Ok(content)
}
