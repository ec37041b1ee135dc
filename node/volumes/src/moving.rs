//! Moves a volume's files from its primary node to the target, or into another layout on the same
//! node.
//!
//! The primary node copies the data in passes while the tasks run, and makes a final pass after
//! they have stopped. Each pass has its own stream and sends only differences, so an interruption
//! costs no more than a new comparison. The primary node keeps offering passes until its order
//! ends, so neither side has to keep any state.
//!
//! Between two volumes on btrfs, a pass sends a snapshot ([`crate::copies::moves`]). Otherwise it
//! compares the files, which reads each changed file in full. A move that can't continue with
//! snapshots restarts with files. However, if the tasks may already be stopping, the move fails
//! instead, because they would be down until all of the data was copied.

use crate::context::{Context, REASON_CHARS_MAX};
use crate::copies::moves::{self, Outgoing};
use crate::error::{Result, VolumeError};
use crate::jobs::Retries;
use crate::pipe::Pipe;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use shoal_engine::{Gate, LocalVolume, StagedVolume};
use shoal_model::primitives::error::{ReportedError, chain, printable};
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{Progress, VolumeOrder};
use shoal_model::volume::{DataSource, Layout, Step};
use shoal_model::{NodeId, OperationId};
use shoal_spawn::blocking;
use shoal_transport::{RpcStream, StreamError};
use shoal_tree::mirror::{Limits, Local, Pass, Receiver, Sender, Summary};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The maximum number of passes before the tasks are stopped, even if they write faster than the
/// files are copied.
const EARLY_PASSES_MAX: u32 = 8;

/// If a snapshot pass takes no longer than this, another early pass would gain nothing.
const SETTLED_PASS: Duration = Duration::from_millis(200);

/// The interval at which the primary node offers further passes to the target while it waits for
/// the leader.
const OFFER_PERIOD: Duration = Duration::from_secs(2);

/// An operation fails after this many consecutive passes with file errors.
const FAILURES_MAX: u32 = 3;

/// How long a move waits for an unreachable target once the tasks are stopped. After that, the
/// tasks get their old data back.
const STUCK_MAX: Duration = Duration::from_secs(10);

/// How long a move waits for an unreachable target while the tasks are still running, for example
/// when a firewall blocks traffic between the two nodes.
const UNREACHABLE_MAX: Duration = Duration::from_secs(120);

/// How long the target waits for its own order to catch up with the primary node's, before it
/// refuses the last pass.
const ORDER_LAG_MAX: Duration = Duration::from_secs(5);

/// A move leaves `1 / RESERVE_DIVISOR` of the target's disk free for the tasks on that node, but no
/// more than [`RESERVE_BYTES_MAX`].
const RESERVE_DIVISOR: u64 = 50;
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The primary node's request at the start of a stream. The response is a
/// `Result<bool, ReportedError>` that says whether a pass follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Offer {
    Early,
    /// Further early passes would gain nothing.
    Settled,
    /// No container runs on the volume, and none can start.
    Last,
    /// An early pass that sends a snapshot instead of files. Like `LastSnapshot`, it is offered
    /// only if [`VolumeOrder::may_move_snapshots`].
    EarlySnapshot,
    LastSnapshot,
}

impl Offer {
    const fn pass(self) -> Pass {
        match self {
            Self::Last | Self::LastSnapshot => Pass::Last,
            Self::Early | Self::EarlySnapshot | Self::Settled => Pass::Early,
        }
    }
}

/// Returns the operation that copies the primary node's data, and its target node.
fn wanted(order: &VolumeOrder) -> Option<(OperationId, NodeId)> {
    let operation = order.volume.status.operation.as_ref()?;
    (operation.source == DataSource::Holder && operation.step != Step::Activating)
        .then_some((operation.id, operation.target))
}

/// Runs the primary node's side of all moves in this epoch. No snapshots are kept from one move to
/// the next.
pub(crate) async fn follow(context: &Context, local: &LocalVolume) {
    let outgoing = (local.layout == Layout::Btrfs).then(|| Outgoing::new(local.home.clone()));
    let outgoing = outgoing.as_ref();
    let job = |wanted: Option<(OperationId, NodeId)>| {
        Box::pin(async move {
            if let Some((operation, target)) = wanted {
                send(context, operation, target, outgoing).await;
            }
            if let Some(outgoing) = outgoing {
                context.insist(|| outgoing.clear().boxed()).await;
            }
        }) as BoxFuture<'_, ()>
    };
    context.follow(|order| Some(wanted(order)), job).await;
}

async fn send(
    context: &Context,
    operation: OperationId,
    target: NodeId,
    outgoing: Option<&Outgoing>,
) {
    let may_send_snapshots = context.order.borrow().may_move_snapshots && target != context.node_id;
    let mut sending = Sending {
        context,
        operation,
        target,
        sender: Memory::default(),
        local: Memory::default(),
        passes: 0,
        previous: None,
        outgoing: outgoing.filter(|_| may_send_snapshots),
        previous_time: None,
        is_settled: false,
    };
    let mut attempts = Attempts::default();
    loop {
        let began = Instant::now();
        let stepped = sending.step().await;
        // A pass that ran for a long time before it broke has made progress, so the move does not
        // count as stuck.
        attempts.stuck_since.take_if(|_| began.elapsed() > UNREACHABLE_MAX);
        if !attempts.go_on(context, operation, stepped).await {
            return;
        }
    }
}

/// Receives the passes of a move on its target node.
pub(crate) async fn receive(
    context: &Context,
    operation: OperationId,
    streams: &mut mpsc::Receiver<RpcStream>,
) {
    let receiver = Memory::default();
    let mut attempts = Attempts::default();
    let mut refusal = None;
    while let Some(stream) = streams.recv().await {
        let served = match serve(context, operation, stream, receiver.clone(), &mut refusal).await {
            // After a temporary error, the target just waits for the next stream, because the
            // primary node retries.
            Err(err) if !err.is_lasting() => continue,
            served => served,
        };
        if !attempts.go_on(context, operation, served).await {
            return;
        }
    }
}

/// State carried over from one pass to the next, so that unchanged files need not be read again.
struct Memory<T>(Arc<Mutex<Option<T>>>);

impl<T> Memory<T> {
    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock()
    }
}

impl<T> Default for Memory<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Memory<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Decides which errors end an operation.
#[derive(Default)]
struct Attempts {
    retries: Retries,
    failures: u32,
    /// When the current run of consecutive errors began.
    stuck_since: Option<Instant>,
}

impl Attempts {
    async fn go_on(&mut self, context: &Context, id: OperationId, result: Result<()>) -> bool {
        let Err(err) = result else {
            *self = Self::default();
            return true;
        };
        self.failures += u32::from(err.is_lasting());
        // A task that changes its files during a pass can cause transient errors that do not recur
        // in the next pass.
        let is_hopeless = match &err {
            VolumeError::Disk { err, .. } => {
                matches!(err.kind(), ErrorKind::StorageFull | ErrorKind::Unsupported)
            }
            other => other.is_lasting(),
        };
        let limit = if is_finishing(&context.order.borrow()) { STUCK_MAX } else { UNREACHABLE_MAX };
        let is_stuck = self.stuck_since.get_or_insert_with(Instant::now).elapsed() > limit;
        if is_hopeless || is_stuck || self.failures >= FAILURES_MAX {
            context.fail(id, &err);
            return false;
        }
        self.retries.after(&context.volume().name, &err).await;
        true
    }
}

struct Sending<'a> {
    context: &'a Context,
    operation: OperationId,
    target: NodeId,
    sender: Memory<Sender>,
    local: Memory<Local>,
    passes: u32,
    previous: Option<Summary>,
    /// The primary node's snapshots for this move. It is `None` while the passes send files.
    outgoing: Option<&'a Outgoing>,
    /// How long the last pass with a snapshot took.
    previous_time: Option<Duration>,
    /// Whether the target has been notified that further early passes would gain nothing, so that
    /// the tasks may be stopped.
    is_settled: bool,
}

impl Sending<'_> {
    /// Runs the pass that the order currently requires.
    async fn step(&mut self) -> Result<()> {
        let context = self.context;
        let data = self.source().await?;
        context.refuse_other_containers()?;
        // A pass that started while the tasks are stopping would only delay the final pass.
        context.until(|order| step(order) != Some(Step::Stopping)).await;
        if is_finishing(&context.order.borrow()) {
            self.vacate().await?;
            self.pass(Pass::Last, data).await?;
            tokio::time::sleep(OFFER_PERIOD).await;
            return Ok(());
        }
        let gains_little = self.pass(Pass::Early, data).await?;
        self.passes += 1;
        if self.is_settled || gains_little || self.passes >= EARLY_PASSES_MAX {
            self.is_settled = true;
            self.offer_settled().await?;
            // The tasks may stop much later, if they are waiting for another volume. So this waits
            // only for `OFFER_PERIOD`, and further early passes keep the final pass small.
            drop(tokio::time::timeout(OFFER_PERIOD, context.until(is_finishing)).await);
        }
        Ok(())
    }

    /// Runs one pass of the move. Returns whether another early pass would gain little.
    async fn pass(&mut self, pass: Pass, data: PathBuf) -> Result<bool> {
        if let Some(outgoing) = self.outgoing {
            let has_begun = !outgoing.is_empty().await?;
            // The last pass sends a snapshot only if earlier passes did, because a previous daemon
            // may have sent files.
            if has_begun || pass == Pass::Early {
                match self.send_snapshot(outgoing, pass).await {
                    Err(err) if err.is_lasting() => self.fall_back(has_begun, &err)?,
                    sent => return sent,
                }
            }
            self.outgoing = None;
            self.context.insist(|| outgoing.clear().boxed()).await;
        }
        let Some(summary) = self.send_files(pass, data).await? else { return Ok(false) };
        Ok(self.previous.replace(summary).is_some_and(|previous| summary.is_settled(&previous)))
    }

    /// Restarts the move with files instead of snapshots, unless tasks would have to wait for that.
    fn fall_back(&mut self, has_begun: bool, err: &VolumeError) -> Result<()> {
        let why = chain(err);
        let may_be_stopping =
            self.is_settled || step(&self.context.order.borrow()) != Some(Step::Staging);
        if has_begun && may_be_stopping {
            return Err(VolumeError::Failed(format!("{why}; repeat the move")));
        }
        tracing::info!(
            volume = self.context.volume().name,
            why,
            "moving a volume file by file instead of with snapshots"
        );
        self.passes = 0;
        Ok(())
    }

    /// Sends one snapshot, and returns whether the move has converged. Each pass transfers what was
    /// written during the previous pass, so the move has converged once the passes stop getting
    /// shorter.
    async fn send_snapshot(&mut self, outgoing: &Outgoing, pass: Pass) -> Result<bool> {
        let began = Instant::now();
        let offer = if pass == Pass::Last { Offer::LastSnapshot } else { Offer::EarlySnapshot };
        let Some(stream) = self.open(offer).await? else { return Ok(false) };
        outgoing.send(stream, pass).await?;
        let time = began.elapsed();
        let previous = self.previous_time.replace(time);
        Ok(time < SETTLED_PASS || previous.is_some_and(|previous| time > previous / 4 * 3))
    }

    async fn offer_settled(&self) -> Result<()> {
        if self.target == self.context.node_id {
            accept(self.context, self.operation, Offer::Settled).await.map(drop)
        } else {
            self.open(Offer::Settled).await.map(drop)
        }
    }

    /// Opens a stream to the target node and sends `offer`. Returns the stream if the target
    /// accepts a pass.
    async fn open(&self, offer: Offer) -> Result<Option<RpcStream>> {
        let mut stream = self.context.open(self.target, Method::VolumeFiles).await?;
        stream.send(&(self.operation, offer)).await?;
        let answer =
            stream.recv::<Result<bool, ReportedError>>().await?.ok_or(StreamError::Truncated)?;
        let follows = answer
            .map_err(|why| VolumeError::Unavailable(printable(&why.message, REASON_CHARS_MAX)))?;
        Ok(follows.then_some(stream))
    }

    async fn source(&self) -> Result<PathBuf> {
        let engine = &self.context.engine;
        let name = self.context.volume().name;
        let local = engine.volume_local(&name).await?.ok_or_else(|| VolumeError::missing(&name))?;
        if !local.is_on_disk {
            let reason = format!(
                "volume `{name}` can't be moved, because it is stored on a device or by a \
                     volume plugin"
            );
            return Err(VolumeError::Failed(reason));
        }
        engine.volume_marker(&name, self.context.marker).await?;
        Ok(local.data)
    }

    /// Waits until nothing can write to the volume any more.
    async fn vacate(&self) -> Result<()> {
        let engine = &self.context.engine;
        let name = self.context.volume().name;
        engine.volume_gate(&name, Gate::Closed).await?;
        loop {
            let runs = engine.volume_runs(&name);
            if runs.is_empty() {
                return Ok(());
            }
            engine.volume_runs_changed(&name, &runs).await;
        }
    }

    /// Runs a pass that sends files. Returns its summary, or `None` if no pass was run.
    async fn send_files(&self, pass: Pass, data: PathBuf) -> Result<Option<Summary>> {
        let context = self.context;
        let operation = self.operation;
        let offer = if pass == Pass::Last { Offer::Last } else { Offer::Early };
        if self.target == context.node_id {
            let Some(staged) = accept(context, operation, offer).await? else { return Ok(None) };
            let to = staged.data;
            let local = self.local.clone();
            let limits = Limits::default();
            let _cancel = limits.cancel.clone().drop_guard();
            let work = move || {
                let limits = with_reserve(limits, &to);
                let mut local = local.lock();
                let local = local.get_or_insert_with(|| Local::new(data.clone(), to));
                local.pass(pass, &limits).map_err(VolumeError::disk("copy", data))
            };
            let summary = blocking(work).await?;
            conclude(context, operation, offer).await?;
            return Ok(Some(summary));
        }
        let Some(stream) = self.open(offer).await? else { return Ok(None) };
        let sender = self.sender.clone();
        let work = move |pipe: &mut Pipe, limits: Limits| {
            let mut sender = sender.lock();
            let sender = sender.get_or_insert_with(|| Sender::new(data.clone()));
            sender.pass(pipe, pass, &limits).map_err(VolumeError::disk("send", data))
        };
        Pipe::run(stream, work).await.map(Some)
    }
}

/// Serves one stream from the primary node. `refusal` is the error from an earlier failure to
/// receive a snapshot. Once it is set, the target accepts only files.
async fn serve(
    context: &Context,
    operation: OperationId,
    mut stream: RpcStream,
    receiver: Memory<Receiver>,
    refusal: &mut Option<String>,
) -> Result<()> {
    let (named, offer): (OperationId, Offer) =
        stream.recv().await?.ok_or(StreamError::Truncated)?;
    let accepted = if named == operation {
        accept(context, operation, offer).await
    } else {
        Err(VolumeError::Unavailable(
            "the source and the target node are working on different volume operations".to_owned(),
        ))
    };
    let Ok(Some(mut staged)) = accepted else {
        let answer =
            accepted.as_ref().map(|_| false).map_err(|err| ReportedError::new(err.to_string()));
        let sent = async { stream.send(&answer).await.and(stream.finish().await) }.await;
        return accepted.and(sent.map_err(VolumeError::from));
    };
    stream.send(&Ok::<bool, ReportedError>(true)).await?;
    if matches!(offer, Offer::EarlySnapshot | Offer::LastSnapshot) {
        return serve_snapshot(context, staged, stream, offer, refusal).await;
    }
    if moves::has_snapshots(&staged).await? {
        *receiver.lock() = None;
        staged = moves::stage_anew(context, operation).await?;
    }
    let data = staged.data;
    let work = move |pipe: &mut Pipe, limits: Limits| {
        let limits = with_reserve(limits, &data);
        let mut receiver = receiver.lock();
        let receiver = receiver.get_or_insert_with(|| Receiver::new(data.clone()));
        receiver.pass(pipe, &limits).map_err(VolumeError::disk("write", data))
    };
    let was_last = matches!(Pipe::run(stream, work).await?, Pass::Last);
    if was_last != (offer == Offer::Last) {
        return Err(VolumeError::Failed(
            "the primary node sent a different transfer pass than it announced".to_owned(),
        ));
    }
    conclude(context, operation, offer).await
}

async fn serve_snapshot(
    context: &Context,
    staged: StagedVolume,
    mut stream: RpcStream,
    offer: Offer,
    refusal: &mut Option<String>,
) -> Result<()> {
    let operation = staged.operation;
    match moves::receive(context, staged, &mut stream, offer.pass(), refusal.clone()).await {
        Ok(true) => {
            conclude(context, operation, offer).await?;
            stream.send(&()).await?;
        }
        Ok(false) => {}
        Err(err @ VolumeError::Stream(_)) => return Err(err),
        // The primary node learns of this failure in the answer to its next offer.
        Err(err) => {
            *refusal = Some(format!("the target node can't receive a snapshot: {}", chain(&err)))
        }
    }
    Ok(stream.finish().await?)
}

/// Returns the staged volume for the offered pass, or `None` if no pass is needed.
async fn accept(context: &Context, id: OperationId, offer: Offer) -> Result<Option<StagedVolume>> {
    context.refuse_other_containers()?;
    if offer.pass() == Pass::Last {
        let agreed = tokio::time::timeout(ORDER_LAG_MAX, context.until(is_finishing)).await;
        let lagging = |_| {
            VolumeError::Unavailable(
                "the target node has outdated instructions from the leader".to_owned(),
            )
        };
        agreed.map_err(lagging)?;
    }
    let staged = context.stage(id).await?;
    match offer {
        Offer::Last | Offer::LastSnapshot if staged.is_sealed => {
            context.report_progress(id, Progress::Finished)
        }
        // Sealed data is complete, so an offer of an early pass for it means that the cluster was
        // restored from a backup. The move fails, because the tasks may have run since the data was
        // sealed.
        Offer::Early | Offer::EarlySnapshot | Offer::Settled if staged.is_sealed => {
            return Err(VolumeError::Failed("the cluster was restored during the move".to_owned()));
        }
        Offer::Settled => context.report_progress(id, Progress::Staged),
        Offer::Early | Offer::EarlySnapshot | Offer::Last | Offer::LastSnapshot => {
            return Ok(Some(staged));
        }
    }
    Ok(None)
}

async fn conclude(context: &Context, operation: OperationId, offer: Offer) -> Result<()> {
    if offer.pass() == Pass::Last {
        context.engine.volume_seal(operation).await?;
        context.report_progress(operation, Progress::Finished);
    }
    Ok(())
}

fn is_finishing(order: &VolumeOrder) -> bool {
    step(order) == Some(Step::Finishing)
}

fn step(order: &VolumeOrder) -> Option<Step> {
    order.volume.status.operation.as_ref().map(|operation| operation.step)
}

/// Returns `limits` with a minimum of free space on the disk of `dir`, which is reserved for the
/// tasks there.
pub(crate) fn with_reserve(limits: Limits, dir: &Path) -> Limits {
    let disk = nix::sys::statvfs::statvfs(dir);
    let bytes = disk.map_or(0, |disk| disk.blocks().saturating_mul(disk.fragment_size()));
    Limits { free_bytes_min: (bytes / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX), ..limits }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check(
            "volume-move",
            &[message::<crate::context::Hello>("Hello"), message::<Offer>("Offer")],
        );
    }
}
