//! The jobs of a volume's primary node (`holder`): activates the data, controls access to it,
//! measures its size, and backs it up.

use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::holdings::Holdings;
use crate::jobs::Retries;
use crate::orders::{Guard, is_present_data};
use crate::{backup, copies, former, images, moving, settling};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_engine::{Gate, LocalVolume};
use shoal_model::OperationId;
use shoal_model::primitives::error::{ReportedError, chain};
use shoal_model::volume::feed::{Held, Progress, VolumeOrder};
use shoal_model::volume::found::LocalData;
use shoal_model::volume::{DataSource, Layout, Step};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The initial delay before a volume's size is measured. It doubles up to [`MEASURE_PERIOD_MAX`]
/// while containers use the volume.
const MEASURE_PERIOD_MIN: Duration = Duration::from_secs(2);
const MEASURE_PERIOD_MAX: Duration = Duration::from_secs(30 * 60);

/// The delay between measurements is at least this multiple of the last measurement's duration.
const MEASURE_REST_FACTOR: u32 = 200;

/// A new size is reported only once it differs from the last reported size by
/// `1 / SIZE_STEP_DIVISOR`, because each report causes a write to the store.
const SIZE_STEP_DIVISOR: u64 = 20;

/// How often a primary node checks again for missing data, such as an image that failed to mount.
const MISSING_PERIOD: Duration = Duration::from_secs(30);

/// Activates the staged data of this epoch, if there is any.
async fn try_activate(context: &Context) -> Result<()> {
    let volume = context.volume();
    if let Some(operation) =
        volume.status.operation.filter(|operation| operation.step == Step::Activating)
        && let DataSource::Local(LocalData::Volume(from)) = operation.source
    {
        return Ok(context.engine.volume_adopt(&from, &volume.name, context.marker).await?);
    }
    let staged = context.engine.volume_staged().await?;
    // The staged data is found by its generation marker, because the operation that staged it may
    // have been replaced by another meanwhile.
    if let Some(staged) = staged.iter().find(|it| it.is_sealed && it.marker == Some(context.marker))
    {
        context.engine.volume_activate(staged.operation).await?;
        let volume = context.volume().name;
        let epoch = context.marker.epoch;
        tracing::info!(volume, epoch, "activated a volume's new data");
    }
    Ok(())
}

/// Activates the new data, retrying for as long as necessary. Any error that prevents the
/// activation is reported to the user.
pub(crate) async fn activate(context: &Context) {
    let mut retries = Retries::default();
    let mut failed = None;
    while let Err(err) = try_activate(context).await {
        let volume = context.volume();
        if let Some(operation) =
            volume.status.operation.filter(|operation| operation.step == Step::Activating)
        {
            failed = Some(operation.id);
            context.report_progress(operation.id, Progress::Failed(chain(&err)));
            context.note_looked_at_data();
        }
        retries.after(&volume.name, &err).await;
    }
    // Clears only the failure that was reported above. This node may already have reported progress
    // as the target of a later operation.
    context.report(|report| drop(report.operation.take_if(|(id, _)| Some(*id) == failed)));
}

/// Runs the primary node's jobs that come after [`activate`], whenever the node has the volume's
/// data.
pub(crate) async fn hold(context: &Context, holdings: &Holdings) {
    let mut orders = context.order.clone();
    let name = context.volume().name;
    loop {
        orders.mark_unchanged();
        let changed = context.engine.volume_changed(&name);
        if let Some(local) = context.insist(|| adopt(context).boxed()).await {
            tokio::select! {
                biased;
                () = lost(context, changed) => context.report(|report| report.held = None),
                () = work_on(context, holdings, local).boxed() => return,
            }
        } else {
            go_without_data(context).await;
            context.note_looked_at_data();
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep(MISSING_PERIOD) => {}
                order = orders.changed() => if order.is_err() { return },
            }
        }
    }
}

/// Waits until the user has removed the local volume.
async fn lost(context: &Context, mut changed: BoxFuture<'static, ()>) {
    let name = context.volume().name;
    loop {
        changed.await;
        changed = context.engine.volume_changed(&name);
        let local = context.engine.volume_local(&name).await;
        if local.is_ok_and(|local| local.is_none_or(|local| local.marker != Some(context.marker))) {
            return;
        }
    }
}

async fn work_on(context: &Context, holdings: &Holdings, local: LocalVolume) {
    let first = || {
        let guard = Guard::of(&context.order.borrow());
        apply(context, guard).boxed()
    };
    context.insist(first).await;
    let size_bytes = context.volume().status.size_bytes;
    let is_foreign = context.insist(|| former::is_foreign(context).boxed()).await;
    let held = Held { layout: local.layout, size_bytes, is_foreign, ..Held::default() };
    context.report(|report| report.held = Some(held));
    context.note_looked_at_data();
    let _copied = (local.layout == Layout::Btrfs).then(|| holdings.add(context));
    let backup_wanted = |order: &VolumeOrder| {
        order.volume.status.backups.wanted.filter(|_| order.backup_credentials.is_some())
    };
    let check_wanted = |order: &VolumeOrder| {
        order.volume.status.backups.checks.wanted.filter(|_| order.backup_credentials.is_some())
    };
    tokio::join!(
        context.follow(|order| Some(Guard::of(order)), |it| guard(context, it).boxed()),
        context.follow(backup_wanted, |id| back_up(context, &local, id).boxed()),
        moving::follow(context, &local).boxed(),
        images::tend(context, &local).boxed(),
        context.follow(check_wanted, |id| check_repository(context, &local, id).boxed()),
        measure(context, &local),
        settling::watch(context).boxed(),
    );
}

/// Returns the local volume, provided that it contains the data of this epoch and no standby has
/// newer data.
async fn adopt(context: &Context) -> Result<Option<LocalVolume>> {
    let volume = context.volume();
    let marker = context.marker;
    // A new volume that is waiting for its restore is unrelated to any local volume of the same
    // name.
    let local = context.engine.volume_local(&volume.name).await?;
    let Some(local) = local.filter(|_| marker.epoch > 1 || !volume.status.awaits_data) else {
        return Ok(None);
    };
    if !is_present_data(&volume, local.marker) || !local.is_readable {
        context.engine.volume_gate(&volume.name, Gate::Closed).await?;
        return Ok(None);
    }
    context.engine.volume_marker(&volume.name, marker).await?;
    let newer_copy = copies::find_newer(context, &local.home).await?;
    context.report(|report| report.newer_copy = newer_copy);
    if newer_copy.is_some() {
        context.engine.volume_gate(&volume.name, Gate::Closed).await?;
        return Ok(None);
    }
    Ok(Some(local))
}

/// Handles an operation while the data is missing: fails the operation if it needs the data. Only a
/// volume that has never had any data is created empty.
async fn go_without_data(context: &Context) {
    let volume = context.volume();
    let Some(operation) = volume.status.operation else { return };
    let is_new = !volume.materialized && operation.target == context.node_id;
    let missing = || Err(VolumeError::missing(&volume.name));
    let done = match (operation.source, operation.step) {
        (_, Step::Activating) => missing(),
        (DataSource::Holder, step) if is_new => stage_empty(context, operation.id, step).await,
        (DataSource::Holder, _) => missing(),
        _ => Ok(()),
    };
    if let Err(err) = done {
        context.fail(operation.id, &err);
    }
}

/// Stages an empty volume, so that a new volume has its configured layout before its first task
/// starts.
async fn stage_empty(context: &Context, operation: OperationId, step: Step) -> Result<()> {
    context.stage(operation).await?;
    if step == Step::Finishing {
        context.engine.volume_seal(operation).await?;
        context.report_progress(operation, Progress::Finished);
    } else {
        context.report_progress(operation, Progress::Staged);
    }
    Ok(())
}

async fn apply(context: &Context, guard: Guard) -> Result<()> {
    let name = context.volume().name;
    context.engine.volume_limit_writers(&name, guard.has_one_writer).await?;
    context.engine.volume_gate(&name, guard.gate()).await?;
    if guard.has_copies {
        context.engine.volume_confirm(&name).await?;
    } else {
        context.engine.volume_unconfirm(&name).await?;
    }
    Ok(())
}

async fn guard(context: &Context, guard: Guard) {
    if !guard.fails_over {
        context.report_held(|held| held.is_fenced = false);
    }
    context.insist(|| apply(context, guard).boxed()).await;
    if !guard.fails_over {
        return;
    }
    let name = context.volume().name;
    loop {
        let runs = context.engine.volume_runs(&name);
        context.report_held(|held| {
            held.is_fenced = runs.iter().all(|run| run.is_fenced || !run.writes)
        });
        context.engine.volume_runs_changed(&name, &runs).await;
    }
}

async fn back_up(context: &Context, local: &LocalVolume, id: OperationId) {
    let made = backup::make(context, &local.home, id).await.map_err(|err| ReportedError::of(&err));
    context.report_held(|held| held.backup = Some((id, made)));
}

async fn check_repository(context: &Context, local: &LocalVolume, id: OperationId) {
    let outcome = backup::check(context, &local.home).await.map_err(|err| ReportedError::of(&err));
    context.report_held(|held| held.check = Some((id, outcome)));
}

/// Measures the volume's size at growing intervals while containers use it, and not at all while it
/// is unused.
async fn measure(context: &Context, local: &LocalVolume) {
    /// Only one volume is measured at a time, to leave the disk's bandwidth to the tasks.
    static TURN: Semaphore = Semaphore::const_new(1);
    if !local.is_on_disk {
        return;
    }
    let name = context.volume().name;
    let mut period = MEASURE_PERIOD_MIN;
    loop {
        tokio::time::sleep(period).await;
        let turn = TURN.acquire().await;
        let runs = context.engine.volume_runs(&name);
        let began = Instant::now();
        let Ok(size) = shoal_engine::tree_bytes(local.data.clone()).await else { return };
        drop(turn);
        context.report_held(|held| {
            if held.size_bytes.is_none_or(|old| old.abs_diff(size) > old / SIZE_STEP_DIVISOR) {
                held.size_bytes = Some(size);
            }
        });
        let rest = began.elapsed() * MEASURE_REST_FACTOR;
        period = (period * 2).min(MEASURE_PERIOD_MAX).max(rest);
        if runs.is_empty() {
            context.engine.volume_runs_changed(&name, &runs).await;
            period = MEASURE_PERIOD_MIN.max(rest);
        }
    }
}
