//! Sends the snapshots of a group of volumes to one standby, at that standby's own pace.
//!
//! A standby keeps two snapshots of each volume: the newest, and the parent on which its
//! incremental stream was based. The parent is the newest snapshot that the standby has for every
//! volume of the group, and the volumes are sent one after the other. So wherever a round is
//! interrupted, the standby still has a crash-consistent set of all volumes.

use super::serials;
use super::wire::{self, Checksum, Offer, Piece, Plan, next};
use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::orders::next_serial;
use futures_util::future::join_all;
use parking_lot::Mutex;
use shoal_backoff::Backoff;
use shoal_engine::btrfs::Store;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use shoal_model::volume::status::Serial;
use shoal_model::{NodeId, VolumeId};
use shoal_transport::RpcStream;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::process::ChildStdout;
use tokio::sync::watch;
use tokio::time::Instant;

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The maximum retry delay after a standby could not be reached.
const CONNECT_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The maximum retry delay after a failed transfer, which may have been expensive.
const TRANSFER_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A standby that is connected but accepts no data for this long counts as failed. The timeout is
/// long, because its disk may need minutes for a sync.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// Bandwidth that went unused within this time may be used as a burst, which evens out disk stalls.
const BURST: Duration = Duration::from_millis(100);

/// The name of a snapshot. The snapshot is kept on disk as long as this is held.
pub(super) type Pin = Arc<String>;

/// The snapshots of one volume on its primary node.
#[derive(Clone)]
pub(super) struct Snapshots {
    pub(super) newest: u128,
    pub(super) all: Vec<Weak<String>>,
}

/// The snapshots that the standbys of a group should receive.
#[derive(Clone)]
pub(super) struct Round {
    /// The time at which every volume was last known to match its newest snapshot.
    pub(super) as_of: Instant,
    pub(super) volumes: BTreeMap<VolumeId, Snapshots>,
}

/// Sends the snapshots of a group of volumes to one standby.
pub(super) struct Lane {
    pub(super) standby: NodeId,
    pub(super) tracks: Vec<Track>,
    pub(super) rounds: watch::Receiver<Round>,
}

/// The state of one volume in a [`Lane`].
pub(super) struct Track {
    pub(super) ctx: Context,
    pub(super) store: Store,
    /// The time up to which bandwidth has been reserved under the volume's limit. All senders of
    /// the volume share this value.
    pub(super) used_until: Arc<Mutex<Instant>>,
    /// The snapshots that the standby may have. After the standby's first `Offer`, there are at
    /// most two.
    pub(super) pins: Vec<Pin>,
    /// Whether the next transfer must be a full one, because an incremental `btrfs send` has
    /// failed.
    pub(super) needs_all: bool,
}

/// A stream on which the standby has reported which snapshots it has.
struct Opened {
    stream: RpcStream,
    offered: Vec<String>,
    standby: NodeId,
    /// The serial of the next transfer to this standby.
    serial: Serial,
}

/// A stream on which the transfer plan has been sent to the standby.
struct Planned {
    stream: RpcStream,
    /// The snapshot to send and its parent, or `None` if the standby already has the snapshot.
    transfer: Option<(String, Option<String>)>,
}

impl Lane {
    pub(super) async fn run(mut self) {
        let mut connecting = Backoff::new(RETRY_PAUSE_MIN, CONNECT_PAUSE_MAX);
        let mut transferring = Backoff::new(RETRY_PAUSE_MIN, TRANSFER_PAUSE_MAX);
        loop {
            let opened = join_all(self.tracks.iter().map(|track| track.open(self.standby))).await;
            let is_reached = opened.iter().any(Result::is_ok);
            let sent = self.send_round(opened).await;
            for (track, sent) in self.tracks.iter().zip(&sent) {
                track.report(self.standby, sent);
            }
            if sent.iter().all(Result::is_ok) {
                self.tracks.iter_mut().for_each(|track| track.pins.truncate(1));
                connecting.reset();
                transferring.reset();
                if self.rounds.changed().await.is_err() {
                    return;
                }
                continue;
            }
            for (track, sent) in self.tracks.iter_mut().zip(&sent) {
                // When space runs low, the snapshots that are kept for incremental transfers are
                // released. The task's disk space matters more than a short transfer for a standby
                // that is currently unreachable.
                if track.store.space().is_ok_and(|space| space.free_bytes < 2 * space.reserve_bytes)
                {
                    track.pins.truncate(usize::from(sent.is_ok()));
                }
            }
            let pause = if is_reached {
                transferring.next_pause()
            } else {
                transferring.reset();
                connecting.next_pause()
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends the newest round. A failure of one volume does not keep the others from being sent.
    async fn send_round(&mut self, opened: Vec<Result<Opened>>) -> Vec<Result<()>> {
        let round = self.rounds.borrow_and_update().clone();
        let known = |track: &Track| round.volumes.get(&track.ctx.marker.volume_id).cloned();
        let snapshots: Vec<Option<Snapshots>> = self.tracks.iter().map(known).collect();
        // This round's snapshots are pinned, because the primary node may take the next round of
        // snapshots while the plans are being sent.
        let weak = snapshots.iter().flatten().flat_map(|snapshots| &snapshots.all);
        let pinned: Vec<Pin> = weak.filter_map(Weak::upgrade).collect();
        let offers: Vec<&Vec<String>> =
            opened.iter().flatten().map(|opened| &opened.offered).collect();
        let is_common = |name: &&String| offers.iter().all(|offered| offered.contains(name));
        let common = offers.first().and_then(|first| first.iter().find(is_common)).cloned();
        // If a volume's offer is missing, the snapshot that all volumes have in common is unknown.
        // The snapshot that the last round pinned is used then, because it may be the only one that
        // the standby has for the whole group.
        let is_complete = offers.len() == opened.len();
        let mut planned = Vec::new();
        for ((track, opened), snapshots) in self.tracks.iter_mut().zip(opened).zip(snapshots) {
            let common = if is_complete {
                common.clone()
            } else {
                track.pins.last().map(|pin| String::clone(pin))
            };
            planned.push(match opened {
                Ok(opened) => track.plan(opened, snapshots, common, round.as_of).await,
                Err(err) => Err(err),
            });
        }
        drop(pinned);
        let mut sent = Vec::new();
        for (track, planned) in self.tracks.iter_mut().zip(planned) {
            sent.push(match planned {
                Ok(planned) => track.transfer(planned).await,
                Err(err) => Err(err),
            });
        }
        sent
    }
}

impl Track {
    async fn open(&self, standby: NodeId) -> Result<Opened> {
        // Before any snapshot is sent, the volume is marked, so that after a reboot it stays closed
        // until a manager confirms it.
        self.ctx.engine.volume_confirm(&self.ctx.volume().name).await?;
        let mut stream = self.ctx.open(standby, Method::VolumeSnapshot).await?;
        let Offer { snapshots: offered, serial: received } = patiently(next(&mut stream)).await?;
        let noted = serials::read(&self.ctx, self.store.home()).await?.remove(&standby);
        let Some(serial) = next_serial(self.ctx.marker.epoch, noted, received) else {
            self.ctx.report(|report| report.newer_copy = Some(standby));
            let text = "the standby copy is newer than the volume, because the volume's disk was \
                 reverted to an earlier state; see `shoal status`";
            return Err(VolumeError::Failed(text.to_owned()));
        };
        Ok(Opened { stream, offered, standby, serial })
    }

    /// Sends the transfer plan to the standby. `common` is the group's common snapshot, which the
    /// standby must keep.
    async fn plan(
        &mut self,
        Opened { mut stream, offered, standby, serial }: Opened,
        snapshots: Option<Snapshots>,
        common: Option<String>,
        as_of: Instant,
    ) -> Result<Planned> {
        let given_up =
            || VolumeError::Unavailable("the primary node currently has no snapshot".to_owned());
        let Snapshots { newest: snapshot, all } = snapshots.ok_or_else(given_up)?;
        let find = |name: &String| all.iter().filter_map(Weak::upgrade).find(|pin| **pin == *name);
        let name = wire::name(snapshot);
        let newest = find(&name)
            .ok_or_else(|| VolumeError::Unavailable("the snapshot is out of date".to_owned()))?;
        let parent =
            common.iter().filter(|name| offered.contains(name)).chain(&offered).find_map(find);
        let parent_name = parent.as_deref().filter(|_| !self.needs_all).cloned();
        self.pins = [newest].into_iter().chain(parent).collect();
        let is_new = offered.first() != Some(&name);
        if is_new {
            serials::note(&self.ctx, self.store.home(), standby, serial).await?;
        }
        let serial = is_new.then_some(serial);
        let plan = Plan { snapshot, parent: parent_name.clone(), age: as_of.elapsed(), serial };
        patiently(stream.send(&plan)).await?;
        Ok(Planned { stream, transfer: is_new.then_some((name, parent_name)) })
    }

    /// Sends the snapshot, and returns once the standby has committed its copy.
    async fn transfer(&mut self, Planned { mut stream, transfer }: Planned) -> Result<()> {
        if let Some((name, parent)) = transfer {
            let mut child = wire::start(self.store.sender(&name, parent.as_deref())?)?;
            let output = child.stdout.take();
            let sent =
                tokio::try_join!(self.pump(&mut stream, output), wire::outcome(child, "send"));
            self.needs_all = matches!(sent, Err(VolumeError::Failed(_)));
            patiently(stream.send(&Piece::End(sent?.0))).await?;
        }
        patiently(next::<()>(&mut stream)).await
    }

    fn report(&self, standby: NodeId, sent: &Result<()>) {
        let problem = sent.as_ref().err().map(|err| (standby, chain(err)));
        self.ctx.report_held(|held| {
            held.copy_problems.retain(|(node_id, _)| *node_id != standby);
            held.copy_problems.extend(problem);
            held.copy_problems.sort();
        });
    }

    /// Streams the output of `btrfs send` to the standby, and returns its checksum.
    async fn pump(
        &self,
        stream: &mut RpcStream,
        mut output: Option<ChildStdout>,
    ) -> Result<Checksum> {
        let mut checksum = Checksum::default();
        while let Some(data) = wire::read_piece(&mut output, &mut checksum).await? {
            if let Some(turn) = self.take_turn(data.len()) {
                tokio::time::sleep_until(turn).await;
            }
            patiently(stream.send(&Piece::Data(data))).await?;
        }
        Ok(checksum)
    }

    /// Reserves bandwidth for this many bytes, and returns when they may be sent. Returns `None` if
    /// there is no bandwidth limit.
    fn take_turn(&self, bytes: usize) -> Option<Instant> {
        let rate = self.ctx.order.borrow().volume.policy.copies.as_ref()?.bytes_per_second_max?;
        let mut until = self.used_until.lock();
        let cost = Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate.max(1));
        *until = (*until).max(Instant::now() - BURST) + cost;
        Some(*until)
    }
}

async fn patiently<T, E: Into<VolumeError>>(step: impl Future<Output = Result<T, E>>) -> Result<T> {
    let silent = |_| VolumeError::Unavailable("the standby is stuck; check its disk".to_owned());
    tokio::time::timeout(SILENCE_MAX, step).await.map_err(silent)?.map_err(Into::into)
}
