//! One pass of a volume move, which sends a snapshot, or its difference from the previous one. Its
//! cost depends on how much has changed, and not on the volume's size.
//!
//! The target first sends a `Result<Offer, ReportedError>`: its one complete snapshot if it has
//! any, or why it can't accept snapshots. The rest of the exchange is the same as for a standby
//! copy: see [`super::wire`].
//!
//! Removing a snapshot drops its cached pages, which takes longer the larger the volume is. So each
//! early pass removes its parent snapshot when it ends, and the last pass removes nothing.

use super::standby::unpack;
use super::wire::{self, Checksum, Offer, Piece, Plan, next};
use crate::context::{Context, REASON_CHARS_MAX};
use crate::error::{Result, VolumeError};
use parking_lot::Mutex;
use shoal_atomic_file::{Durability, state};
use shoal_engine::StagedVolume;
use shoal_engine::btrfs::{self, Store};
use shoal_model::OperationId;
use shoal_model::primitives::error::{ReportedError, printable};
use shoal_model::volume::{BtrfsSupport, Layout};
use shoal_spawn::blocking;
use shoal_transport::RpcStream;
use shoal_tree::mirror::Pass;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The file in a staged volume's directory that records the name of its complete snapshot. It is
/// needed because after a power cut, btrfs may report a snapshot as received although its data
/// never reached the disk.
const RECEIVED: &str = "received";

/// How often the primary node's free space is checked during a pass.
const SPACE_PERIOD: Duration = Duration::from_millis(500);

/// The primary node's snapshots for a move. They survive a daemon restart, so that the move can
/// continue incrementally.
pub(crate) struct Outgoing {
    home: PathBuf,
    /// Serializes work on the snapshots. The blocking work of a cancelled pass keeps running, and
    /// must not create a snapshot after the clean-up.
    turn: Arc<Mutex<()>>,
}

impl Outgoing {
    pub(crate) fn new(home: PathBuf) -> Self {
        Self { home, turn: Arc::default() }
    }

    pub(crate) async fn is_empty(&self) -> Result<bool> {
        self.on_store(|store| Ok(store.snapshots().is_empty())).await
    }

    pub(crate) async fn clear(&self) -> Result<()> {
        self.on_store(|store| Ok(store.keep_only(&[])?)).await
    }

    /// Runs one pass of the move, which sends a snapshot to the target node.
    ///
    /// # Errors
    /// A permanent error means that this move can't continue with snapshots.
    pub(crate) async fn send(&self, mut stream: RpcStream, pass: Pass) -> Result<()> {
        let answer: Result<Offer, ReportedError> = next(&mut stream).await?;
        let Offer { snapshots: offered, .. } =
            answer.map_err(|why| VolumeError::Failed(printable(&why.message, REASON_CHARS_MAX)))?;
        tokio::select! {
            biased;
            // Free space is not watched during the last pass, because no task is left that could
            // need it.
            err = self.until_crowded(), if pass != Pass::Last => Err(err),
            sent = self.send_difference(&mut stream, offered, pass) => sent,
        }
    }

    async fn send_difference(
        &self,
        stream: &mut RpcStream,
        offered: Vec<String>,
        pass: Pass,
    ) -> Result<()> {
        let snapshot = rand::random();
        let (parent, sender) = self
            .on_store(move |store| {
                let parent = store.snapshots().into_iter().find(|own| offered.contains(own));
                if parent.is_none() && pass == Pass::Last {
                    return Err(VolumeError::Failed(
                        "the target node no longer has the snapshot that was sent to it".to_owned(),
                    ));
                }
                let name = wire::name(snapshot);
                if pass == Pass::Early {
                    // A failure is ignored: a snapshot that a killed `btrfs send` still has open is
                    // removed later.
                    drop(store.keep_only(parent.as_slice()));
                }
                store.snapshot(&name)?;
                let sender = store.sender(&name, parent.as_deref())?;
                Ok((parent, sender))
            })
            .await?;
        stream.send(&Plan { snapshot, parent, age: Duration::ZERO, serial: None }).await?;
        let mut child = wire::start(sender)?;
        let mut output = child.stdout.take();
        let mut checksum = Checksum::default();
        let pumping = async {
            while let Some(data) = wire::read_piece(&mut output, &mut checksum).await? {
                stream.send(&Piece::Data(data)).await?;
            }
            Ok(())
        };
        tokio::try_join!(pumping, wire::outcome(child, "send"))?;
        stream.send(&Piece::End(checksum)).await?;
        next::<()>(stream).await?;
        if pass == Pass::Early {
            drop(self.on_store(move |store| Ok(store.keep_only(&[wire::name(snapshot)])?)).await);
        }
        Ok(())
    }

    /// Waits until the volume's tasks need the disk space that the snapshots use.
    async fn until_crowded(&self) -> VolumeError {
        loop {
            let space = self.on_store(|store| Ok(store.space()?)).await;
            if space.is_ok_and(|space| space.free_bytes < space.reserve_bytes) {
                return VolumeError::Failed("the volume is too full for snapshots".to_owned());
            }
            tokio::time::sleep(SPACE_PERIOD).await;
        }
    }

    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let home = self.home.clone();
        let turn = Arc::clone(&self.turn);
        blocking(move || {
            let _turn = turn.lock();
            work(&Store::open(&home)?.outgoing())
        })
        .await
    }
}

/// Whether a pass has begun to put snapshots into the staged volume.
pub(crate) async fn has_snapshots(staged: &StagedVolume) -> Result<bool> {
    let home = staged.home.clone();
    blocking(move || Ok(Store::open(&home)?.has_received())).await
}

/// Runs the target's side of a pass. After the last pass, the snapshot becomes the staged volume's
/// data. The caller must send the `()` response.
///
/// `refusal` is the error with which an earlier pass failed on this node. Returns `false` if this
/// node has asked the primary node to send files instead of snapshots.
pub(crate) async fn receive(
    context: &Context,
    mut staged: StagedVolume,
    stream: &mut RpcStream,
    pass: Pass,
    refusal: Option<String>,
) -> Result<bool> {
    let has_begun = has_snapshots(&staged).await?;
    if let Some(why) = refusal.or_else(|| obstacle(context, &staged, has_begun)) {
        stream.send(&Err::<Offer, _>(ReportedError::new(why))).await?;
        return Ok(false);
    }
    let whole =
        state::read(&staged.home.join(RECEIVED)).ok().and_then(|name| String::from_utf8(name).ok());
    let offer = Offer { snapshots: Vec::from_iter(whole.clone()), serial: None };
    stream.send(&Ok::<_, ReportedError>(offer)).await?;
    let Plan { snapshot, parent, .. } = next(stream).await?;
    let name = wire::name(snapshot);
    if whole.as_ref() == Some(&name) || (parent.is_some() && parent != whole) {
        return Err(VolumeError::Unavailable("the primary node ignored the offer".to_owned()));
    }
    if parent.is_none() && has_begun {
        staged = stage_anew(context, staged.operation).await?;
    }
    let home = staged.home.clone();
    let store = blocking(move || -> Result<_> {
        let store = Store::open(&home)?;
        if pass == Pass::Early {
            store.keep_only(parent.as_slice())?;
        }
        Ok(store)
    })
    .await?;
    unpack(stream, &store).await?;
    blocking(move || {
        store.confirm(&name)?;
        let record = staged.home.join(RECEIVED);
        state::write(&record, name.as_bytes(), 0o600, Durability::Synced)
            .map_err(VolumeError::disk("write", record))?;
        match pass {
            Pass::Early => store.keep_only(&[name])?,
            Pass::Last => store.use_as_data(&name)?,
        }
        Ok(true)
    })
    .await
}

/// Empties the staged volume, because its disk image is too small for two unrelated versions of the
/// data.
pub(crate) async fn stage_anew(context: &Context, operation: OperationId) -> Result<StagedVolume> {
    context.report(|report| report.operation = None);
    context.engine.volume_unstage(operation).await?;
    context.stage(operation).await
}

/// Returns why the staged volume can't receive snapshots, if it can't.
fn obstacle(context: &Context, staged: &StagedVolume, has_begun: bool) -> Option<String> {
    let has_programs = btrfs::support(context.data_root()) != BtrfsSupport::NoPrograms;
    let has_files = || fs::read_dir(&staged.data).is_ok_and(|mut files| files.next().is_some());
    if !has_programs || (!has_begun && btrfs::layout(&staged.home) != Layout::Btrfs) {
        Some("the target node does not store the volume on btrfs, or lacks btrfs-progs".to_owned())
    } else {
        (!has_begun && has_files())
            .then(|| "the target node has already started a file-by-file transfer".to_owned())
    }
}
