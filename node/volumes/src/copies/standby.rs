//! The standby's side of replication: receives snapshots, reports the age of its copy, and stages
//! it for a failover.

use super::copy_store::{CopyStore, Record};
use super::moment::{Clocks, Moment};
use super::scrub::{Outcome, Scrub};
use super::wire::{self, Checksum, Offer, Piece, Plan, next};
use crate::context::{Context, CopyReport};
use crate::error::{Result, VolumeError};
use crate::images;
use crate::orders::copy_staging;
use shoal_engine::btrfs::Store;
use shoal_engine::{GenerationMarker, VolumeStage};
use shoal_model::OperationId;
use shoal_model::primitives::error::chain;
use shoal_model::volume::DataSource;
use shoal_model::volume::status::Serial;
use shoal_spawn::blocking;
use shoal_transport::RpcStream;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;

const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// How often a standby checks that the bind mount paths of the volume's tasks exist.
const BINDS_PERIOD: Duration = Duration::from_secs(10);

/// The interval between two scrubs of a copy. The first scrub begins when the daemon starts.
const SCRUB_PERIOD: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// A scrub pauses for this multiple of the time that it spent reading, to leave disk bandwidth to
/// the node's tasks.
const SCRUB_REST_FACTOR: u32 = 19;

/// How long a stream may write to a btrfs data root before the file system is synced, which updates
/// its count of free space.
const UNSYNCED_MAX: Duration = Duration::from_secs(2);

/// The maximum age that is reported; greater ages are capped. Every clock can subtract this
/// duration from its current time.
const AGE_MAX: Duration = Duration::from_secs(20 * 365 * 24 * 60 * 60);

/// Reports the copy that is on the disk, and scrubs it periodically. After this first report, each
/// replication stream reports the snapshot that it has delivered.
pub(crate) async fn keep(ctx: &Context) -> ! {
    while let Err(err) = find(ctx).await {
        ctx.report(|report| report.copy_problem = Some(chain(&err)));
        ctx.note_looked_at_copy();
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    ctx.note_looked_at_copy();
    loop {
        if let Err(err) = scrub(ctx).await {
            tracing::warn!(
                volume = ctx.volume().name,
                err = chain(&err),
                "failed to scrub a standby copy"
            );
        }
        tokio::time::sleep(SCRUB_PERIOD).await;
    }
}

/// Periodically checks the bind mount `paths`, and reports the first that does not exist on this
/// node.
pub(crate) async fn watch_binds(ctx: &Context, paths: Vec<String>) {
    while !paths.is_empty() {
        let mut paths = paths.clone().into_iter();
        let look = move || paths.find(|path| matches!(Path::new(path).try_exists(), Ok(false)));
        let missing = shoal_spawn::spawn_blocking(look).await.ok().flatten();
        ctx.report(|report| report.missing_bind = missing);
        shoal_spawn::beat::pause(BINDS_PERIOD).await;
    }
}

/// Reads the whole copy to detect damage. A damaged copy is kept until the primary node has sent a
/// new one, because it may be the only data left.
async fn scrub(ctx: &Context) -> Result<()> {
    let mut scrub = Scrub::default();
    loop {
        let began = Instant::now();
        let reporter = ctx.clone();
        let outcome = with_copy_store(ctx, move |copy_store| {
            let copy = copy_store.open()?.filter(|(store, _)| !store.is_shared());
            let Some((store, record)) = copy else { return Ok(Outcome::Ended) };
            let outcome = scrub.step(&store.path(&record.snapshots[0]));
            if matches!(outcome, Outcome::Damaged) {
                // The damage is reported before it is recorded, so that the leader learns of it
                // even if this disk takes no more writes.
                reporter.report(|report| report.is_copy_damaged = true);
                copy_store.mark_damaged(record)?;
            }
            Ok(outcome)
        });
        match outcome.await? {
            Outcome::Paused(rest) => scrub = rest,
            Outcome::Ended => return Ok(()),
            Outcome::Damaged => {
                tracing::warn!(volume = ctx.volume().name, "the standby copy is damaged");
                return Ok(());
            }
        }
        tokio::time::sleep(began.elapsed() * SCRUB_REST_FACTOR).await;
    }
}

/// Receives one snapshot from the primary node.
pub(crate) async fn receive(ctx: &Context, mut stream: RpcStream) -> Result<()> {
    let received = exchange(ctx, &mut stream).await;
    // A broken stream is not reported here, because the primary node knows its cause.
    if !matches!(received, Err(VolumeError::Stream(_))) {
        ctx.report(|report| report.copy_problem = received.as_ref().err().map(|err| chain(err)));
    }
    if received.is_err()
        && let Err(err) = with_copy_store(ctx, |copy_store| copy_store.tidy()).await
    {
        tracing::warn!(err = chain(&err), "failed to remove a partial snapshot");
    }
    received
}

/// Stages the copy for a failover. The copy itself stays, so the operation can still be cancelled.
pub(crate) async fn promote(ctx: &Context, operation: OperationId) -> Result<()> {
    // The copy store stays locked until the data is staged.
    let (found, _copy_store) = with_copy_store(ctx, |copy_store| {
        copy_store.tidy()?;
        Ok((copy_store.open()?, copy_store))
    })
    .await?;
    let Some((store, record)) = found else {
        let text = "the node has no complete standby copy; choose another with `--node`";
        return Err(VolumeError::Failed(text.to_owned()));
    };
    let mut snapshots = record.snapshots;
    if let Some(chosen) = ctx.volume().status.operation.and_then(|operation| operation.snapshot) {
        let gone = || {
            VolumeError::Failed(
                "the standby copy was updated in the meantime; try again".to_owned(),
            )
        };
        let place =
            snapshots.iter().position(|name| *name == wire::name(chosen)).ok_or_else(gone)?;
        snapshots.drain(..place);
    }
    let stage = VolumeStage { copy: Some((store, snapshots)), ..ctx.stage_of(operation) };
    ctx.engine.volume_stage(stage).await?;
    Ok(())
}

/// Creates a local volume from a snapshot of the copy, gives it this generation marker, and returns
/// its name. `None`: there is no copy.
pub(crate) async fn set_aside(
    ctx: &Context,
    marker: GenerationMarker,
    snapshot: u128,
) -> Result<Option<String>> {
    let (found, _copy_store) =
        with_copy_store(ctx, |copy_store| Ok((copy_store.open()?, copy_store))).await?;
    let Some((store, Record { mut snapshots, .. })) = found else { return Ok(None) };
    snapshots.sort_by_key(|name| *name != wire::name(snapshot));
    let id = copy_staging(&ctx.volume());
    let stage = VolumeStage { marker, copy: Some((store, snapshots)), ..ctx.stage_of(id) };
    ctx.engine.volume_stage(stage).await?;
    ctx.engine.volume_seal(id).await?;
    Ok(Some(ctx.engine.volume_set_staged_aside(id).await?))
}

async fn find(ctx: &Context) -> Result<()> {
    let reporter = ctx.clone();
    // The lock is held so that this can't overwrite a report that a stream makes after reading the
    // copy store itself.
    with_copy_store(ctx, move |copy_store| {
        if let Some((_, record)) = copy_store.open()? {
            reporter.report(|report| report.is_copy_damaged = record.is_damaged);
            report(&reporter, &record.as_of, record.epoch, record.serial, &record.snapshots);
            reporter.report(|report| report.copy_problem = None);
        }
        Ok(())
    })
    .await
}

fn report(
    ctx: &Context,
    as_of: &Moment,
    epoch: Option<u64>,
    serial: Option<Serial>,
    snapshots: &[String],
) {
    let moment = Instant::now().checked_sub(as_of.age_at(&Clocks::now()).min(AGE_MAX));
    let snapshots = snapshots.iter().map_while(|name| wire::id(name)).collect();
    ctx.report_copy(CopyReport { moment, epoch, serial, snapshots });
}

async fn exchange(ctx: &Context, stream: &mut RpcStream) -> Result<()> {
    let volume = ctx.volume();
    if volume.status.operation.is_some_and(|operation| {
        operation.source == DataSource::Copy && operation.target == ctx.node_id
    }) {
        return Err(VolumeError::Unavailable("the standby copy is being promoted".to_owned()));
    }
    let size_bytes = volume.policy.image_size_bytes();
    let own = offer(ctx, size_bytes).await?;
    let clocks = Clocks::now();
    stream.send(&own).await?;
    let Offer { snapshots: mut offered, mut serial } = own;
    let Plan { snapshot, parent, age, serial: planned } = next(stream).await?;
    let name = wire::name(snapshot);
    let as_of = Moment { clocks, age };
    let epoch = Some(ctx.marker.epoch);
    if offered.first() != Some(&name) {
        if offered.contains(&name)
            || (planned.is_some() && planned <= serial)
            || parent.as_ref().is_some_and(|parent| !offered.contains(parent))
        {
            return Err(VolumeError::Unavailable("the primary node ignored the offer".to_owned()));
        }
        let snapshots: Vec<_> = [name].into_iter().chain(parent.clone()).collect();
        let (store, home) = with_copy_store(ctx, move |copy_store| match parent {
            Some(parent) => copy_store.prepare_difference(&parent),
            None => copy_store.prepare_all(size_bytes),
        })
        .await?;
        let unpacked = unpack(stream, &store).await;
        if matches!(unpacked, Err(VolumeError::Failed(_))) && snapshots.len() > 1 {
            with_copy_store(ctx, |copy_store| copy_store.ask_for_all()).await?;
        }
        unpacked?;
        offered.clone_from(&snapshots);
        serial = planned;
        let (as_of, reporter) = (as_of.clone(), ctx.clone());
        with_copy_store(ctx, move |copy_store| {
            // The record's flags are read again and carried over, because a scrub may have found
            // damage during this incremental transfer.
            let old = copy_store.record()?.filter(|old| old.home == home);
            let (needs_all, is_damaged) =
                old.as_ref().map(|old| (old.needs_all, old.is_damaged)).unwrap_or_default();
            let volume_name = Some(reporter.volume().name);
            let record = Record {
                home,
                snapshots,
                as_of,
                needs_all,
                epoch,
                is_damaged,
                serial,
                volume_name,
            };
            copy_store.commit(&store, &record)?;
            if old.is_none() {
                reporter.report(|report| report.is_copy_damaged = false);
            }
            copy_store.tidy()
        })
        .await?;
    }
    report(ctx, &as_of, epoch, serial, &offered);
    stream.send(&()).await?;
    Ok(stream.finish().await?)
}

/// Builds the standby's offer, which lists its snapshots. If the store can't be opened, the offer
/// is empty, and so the store is replaced.
async fn offer(ctx: &Context, size_bytes: Option<u64>) -> Result<Offer> {
    let reporter = ctx.clone();
    with_copy_store(ctx, move |copy_store| match copy_store.open() {
        Ok(Some((store, record))) if !record.needs_all && !store.is_shared() => {
            let shortage = images::enlarge(&store, size_bytes, true)?;
            reporter.report(|report| report.shortage = shortage);
            Ok(Offer { snapshots: record.snapshots, serial: record.serial })
        }
        Ok(Some((_, record))) => Ok(Offer { snapshots: Vec::new(), serial: record.serial }),
        Ok(None) | Err(_) => {
            reporter.report_copy(CopyReport::default());
            let serial = copy_store.record().ok().flatten().and_then(|record| record.serial);
            Ok(Offer { snapshots: Vec::new(), serial })
        }
    })
    .await
}

/// Pipes the stream into `btrfs receive`. Only a failure of that program is returned as
/// [`VolumeError::Failed`].
pub(super) async fn unpack(stream: &mut RpcStream, store: &Store) -> Result<()> {
    let mut child = wire::start(store.receiver()?)?;
    let input = child.stdin.take();
    tokio::try_join!(feed(stream, store, input), wire::outcome(child, "receive")).map(drop)
}

async fn feed(stream: &mut RpcStream, store: &Store, mut input: Option<ChildStdin>) -> Result<()> {
    let mut checksum = Checksum::default();
    let mut unsynced_bytes = 0;
    let mut synced_at = Instant::now();
    loop {
        let data = match next(stream).await? {
            Piece::Data(data) => data,
            Piece::End(sent) if sent == checksum => return Ok(()),
            Piece::End(_) => {
                return Err(VolumeError::Unavailable("a snapshot arrived damaged".to_owned()));
            }
        };
        checksum.add(&data);
        // A btrfs image has a fixed size. Only a store directly on the node's disk could fill that
        // disk.
        if !store.is_image() {
            let space = store.space()?;
            if space.free_bytes < space.reserve_bytes {
                let text = "the disk is nearly full; free some space";
                return Err(VolumeError::Unavailable(text.to_owned()));
            }
            // The store is synced regularly to keep its free space accurate. btrfs counts dirty
            // pages as free space, and a few bytes of a stream can dirty a whole page.
            unsynced_bytes += data.len() as u64;
            if unsynced_bytes > space.reserve_bytes / 2 || synced_at.elapsed() > UNSYNCED_MAX {
                let store = store.clone();
                blocking(move || Ok::<_, VolumeError>(store.sync()?)).await?;
                (unsynced_bytes, synced_at) = (0, Instant::now());
            }
        }
        // A write error is ignored. It means that `btrfs receive` has stopped reading, and the
        // program's own error gives the cause.
        if let Some(pipe) = &mut input
            && pipe.write_all(&data).await.is_err()
        {
            input = None;
        }
    }
}

async fn with_copy_store<T: Send + 'static>(
    ctx: &Context,
    work: impl FnOnce(CopyStore) -> Result<T> + Send + 'static,
) -> Result<T> {
    let data_root = ctx.data_root().to_owned();
    let volume_id = ctx.marker.volume_id;
    blocking(move || work(CopyStore::lock(&data_root, volume_id)?)).await
}
