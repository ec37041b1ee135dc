//! Keeps the data of earlier epochs as retained volumes, and removes it when the leader orders
//! that.

use crate::context::Context;
use crate::copies;
use crate::error::Result;
use crate::orders::is_former_data;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use shoal_engine::GenerationMarker;
use shoal_model::stack::PREVIEW_LABEL;
use shoal_model::volume::Fate;
use shoal_model::volume::feed::VolumeOrder;
use shoal_model::volume::status::FormerData;

/// Handles the data of earlier epochs that the order lists for this node, and follows changes to
/// that list.
pub(crate) async fn tend(context: &Context) {
    let own = |order: &VolumeOrder| {
        let all = order.volume.status.former.iter();
        Some(all.filter(|former| former.node_id == context.node_id).cloned().collect::<Vec<_>>())
    };
    context.follow(own, |all| settle_all(context, all).boxed()).await;
}

async fn settle_all(context: &Context, all: Vec<FormerData>) {
    context.report(|report| {
        report.former.retain(|(epoch, _)| all.iter().any(|former_data| former_data.epoch == *epoch))
    });
    // All entries are handled concurrently, so that data which is still in use does not block the
    // rest.
    join_all(all.iter().map(|former| follow(context, former).boxed())).await;
}

async fn follow(context: &Context, former: &FormerData) {
    context.insist(move || settle(context, former).boxed()).await;
    context.insist(move || await_removal(context, former.epoch).boxed()).await;
}

/// Tells the leader once the user has removed the retained volume, so that it is no longer listed.
async fn await_removal(context: &Context, epoch: u64) -> Result<()> {
    let mut disk = context.engine.volume_found_changes();
    while context
        .engine
        .volume_find_aside(GenerationMarker { epoch, ..context.marker })
        .await?
        .is_some()
    {
        if disk.changed().await.is_err() {
            return Ok(());
        }
    }
    report_aside(context, epoch, None);
    Ok(())
}

/// Reports that the data of `epoch` was retained as the local volume `name`. `None` means that
/// there is no such data.
fn report_aside(context: &Context, epoch: u64, name: Option<String>) {
    context.report(|report| {
        report.former.retain(|(other, _)| *other != epoch);
        report.former.push((epoch, name));
        report.former.sort();
    });
}

async fn settle(context: &Context, former: &FormerData) -> Result<()> {
    let marker = GenerationMarker { epoch: former.epoch, ..context.marker };
    let mut name = match context.engine.volume_find_aside(marker).await? {
        Some(name) => Some(name),
        None => set_aside(context, former, marker).await?,
    };
    if former.fate == Fate::Discard
        && let Some(name) = name.take()
    {
        // The engine refuses the removal while any container uses the volume.
        context.engine.volume_remove(&name, true).await?;
        tracing::info!(volume = name, "removed data of a volume that is no longer needed");
    }
    report_aside(context, former.epoch, name);
    Ok(())
}

/// Whether this volume belongs to a preview, but the local volume of the same name was not created
/// by that preview. This can happen because a volume adopts a directory that already exists in its
/// first epoch, or that is put in its place manually.
pub(crate) async fn is_foreign(context: &Context) -> Result<bool> {
    let volume = context.volume();
    let Some(mark) = volume.labels.get(PREVIEW_LABEL) else { return Ok(false) };
    let labels = context.engine.volume_inspect(&volume.name).await?.labels;
    Ok(labels.get(PREVIEW_LABEL) != Some(mark))
}

/// Renames the local volume that still has the volume's name, provided that it contains the former
/// data and is not a new volume that the user has created.
async fn set_aside(
    context: &Context,
    former: &FormerData,
    marker: GenerationMarker,
) -> Result<Option<String>> {
    let volume = context.volume();
    // The former data may still be staged: the leader may have switched the volume to it, and
    // another operation may have replaced it before this node activated it.
    let staged = context.engine.volume_staged().await?;
    if let Some(staged) = staged.iter().find(|it| it.is_sealed && it.marker == Some(marker)) {
        return Ok(Some(context.engine.volume_set_staged_aside(staged.operation).await?));
    }
    if let Some(snapshot) = former.copy_snapshot {
        // Once the leader knows the name under which the old data was retained, the standby copy
        // contains the new data, and must not be touched.
        return match former.retained_as {
            Some(_) => Ok(None),
            None => copies::set_aside(context, marker, snapshot).await,
        };
    }
    let Some(local) = context.engine.volume_local(&volume.name).await? else { return Ok(None) };
    let is_that_data = if volume.status.is_discarded && former.epoch == 1 {
        // This is checked here too, because the primary node may not have reported yet that the
        // local volume is not the preview's.
        !is_foreign(context).await?
    } else {
        is_former_data(&volume, former, local.marker)
    };
    if !is_that_data {
        return Ok(None);
    }
    let aside = context.engine.volume_set_aside(&volume.name, marker).await?;
    tracing::info!(volume = volume.name, aside, "kept a volume's old data as a retained volume");
    Ok(Some(aside))
}
