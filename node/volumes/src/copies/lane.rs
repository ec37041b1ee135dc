//! Sends a holder's snapshots to one standby, at that standby's own pace.

use super::wire::{self, Checksum, Offer, Piece, Plan, next};
use crate::context::Context;
use crate::error::{Result, VolumeError};
use bytes::BytesMut;
use shoal_engine::btrfs::Store;
use shoal_model::NodeId;
use shoal_model::error::chain;
use shoal_model::rpc::Method;
use shoal_transport::RpcStream;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStdout;
use tokio::sync::watch;
use tokio::time::Instant;

/// What a pipe holds.
const PIECE_BYTES_MAX: usize = 64 << 10;

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause after a standby could not be reached.
const CONNECT_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The longest pause after a transfer has failed, which may have cost much.
const TRANSFER_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A standby that is connected but takes nothing for this long has failed. Its disk may need minutes for a sync.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// Unused bandwidth can be made up for within this time, which evens out the pauses of the disks.
const BURST: Duration = Duration::from_millis(100);

/// The name of a snapshot, which stays on the disk while this is held.
pub(super) type Pin = Arc<String>;

/// The snapshots of a holder.
#[derive(Clone)]
pub(super) struct Snapshots {
    pub(super) newest: u128,
    /// The volume was as in the newest snapshot at this time, or later.
    pub(super) as_of: Instant,
    pub(super) all: Vec<Weak<String>>,
}

/// The way to one standby.
pub(super) struct Lane {
    pub(super) ctx: Context,
    pub(super) standby: NodeId,
    pub(super) store: Store,
    pub(super) snapshots: watch::Receiver<Snapshots>,
    /// The time up to which all lanes together have used the volume's bandwidth.
    pub(super) used_until: Arc<Mutex<Instant>>,
    /// What the standby may have. From its first offer on, these are two at most.
    pub(super) pins: Vec<Pin>,
    /// `btrfs send` has failed on a difference.
    pub(super) needs_all: bool,
}

impl Lane {
    pub(super) async fn run(mut self) {
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let (sent, pause_max) = match self.ctx.open(self.standby, Method::VolumeSnapshot).await
            {
                Ok(mut stream) => (self.exchange(&mut stream).await, TRANSFER_PAUSE_MAX),
                Err(err) => (Err(err), CONNECT_PAUSE_MAX),
            };
            let problem = sent.as_ref().err().map(|err| (self.standby, chain(err)));
            self.ctx.report_held(|held| {
                held.copy_problems.retain(|(node_id, _)| *node_id != self.standby);
                held.copy_problems.extend(problem);
                held.copy_problems.sort();
            });
            if sent.is_err() {
                // The task needs the space more than an absent standby needs a short transfer.
                if self.store.room().is_ok_and(|it| it.free_bytes < 2 * it.reserve_bytes) {
                    self.pins.clear();
                }
                pause = (pause * 2).min(pause_max);
                tokio::time::sleep(pause).await;
            } else if self.snapshots.changed().await.is_ok() {
                pause = RETRY_PAUSE_MIN;
            } else {
                return;
            }
        }
    }

    async fn exchange(&mut self, stream: &mut RpcStream) -> Result<()> {
        let Offer(offered) = patiently(next(stream)).await?;
        let (snapshot, as_of, all) = {
            let now = self.snapshots.borrow_and_update();
            (now.newest, now.as_of, now.all.iter().filter_map(Weak::upgrade).collect::<Vec<_>>())
        };
        let name = wire::name(snapshot);
        let find = |name: &String| all.iter().find(|it| ***it == *name).cloned();
        let (newest, common) = (find(&name), offered.iter().find_map(find));
        drop(all);
        let parent = common.as_deref().filter(|_| !self.needs_all).cloned();
        self.pins = newest.iter().cloned().chain(common).collect();
        let plan = Plan { snapshot, parent: parent.clone(), age: as_of.elapsed() };
        patiently(stream.send(&plan)).await?;
        if offered.first() != Some(&name) {
            let mut child = wire::start(self.store.sender(&name, parent.as_deref())?)?;
            let output = child.stdout.take();
            let sent = tokio::try_join!(self.pump(stream, output), wire::outcome(child, "send"));
            self.needs_all = matches!(sent, Err(VolumeError::Failed(_)));
            patiently(stream.send(&Piece::End(sent?.0))).await?;
        }
        patiently(next::<()>(stream)).await?;
        self.pins = newest.into_iter().collect();
        Ok(())
    }

    /// Returns the checksum of what it has sent.
    async fn pump(&self, stream: &mut RpcStream, output: Option<ChildStdout>) -> Result<Checksum> {
        let broken = || VolumeError::Unavailable("`btrfs send` can't be read".to_owned());
        let (mut output, mut checksum) = (output.ok_or_else(broken)?, Checksum::default());
        loop {
            let mut data = BytesMut::with_capacity(PIECE_BYTES_MAX);
            if output.read_buf(&mut data).await.map_err(|_| broken())? == 0 {
                return Ok(checksum);
            }
            checksum.add(&data);
            if let Some(turn) = self.take_turn(data.len()) {
                tokio::time::sleep_until(turn).await;
            }
            patiently(stream.send(&Piece::Data(data.freeze()))).await?;
        }
    }

    /// When this many bytes may be sent. `None`: there is no limit.
    fn take_turn(&self, bytes: usize) -> Option<Instant> {
        let rate = self.ctx.order.borrow().volume.policy.copies.as_ref()?.bytes_per_second_max?;
        let mut until = self.used_until.lock().unwrap_or_else(PoisonError::into_inner);
        let cost = Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate.max(1));
        *until = (*until).max(Instant::now() - BURST) + cost;
        Some(*until)
    }
}

async fn patiently<T, E: Into<VolumeError>>(step: impl Future<Output = Result<T, E>>) -> Result<T> {
    let silent = |_| VolumeError::Unavailable("the standby is stuck; look at its disk".to_owned());
    tokio::time::timeout(SILENCE_MAX, step).await.map_err(silent)?.map_err(Into::into)
}
