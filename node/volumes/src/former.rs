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

/// Follows the former data that the order has for this node.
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
    // All are handled side by side, so that data which is still in use does not hold up the rest.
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

/// `name` is the local volume that has the data of `epoch`, if there is any.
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
        // The engine refuses this while any container has the volume.
        context.engine.volume_remove(&name, true).await?;
        tracing::info!(volume = name, "removed data of a volume that is no longer needed");
    }
    report_aside(context, former.epoch, name);
    Ok(())
}

/// Whether this is a preview's volume, and the preview has not made the local volume of its name. A
/// volume takes over a directory that it finds in its first epoch, and one that is put in its place
/// by hand.
pub(crate) async fn is_foreign(context: &Context) -> Result<bool> {
    let volume = context.volume();
    let Some(mark) = volume.labels.get(PREVIEW_LABEL) else { return Ok(false) };
    let labels = context.engine.volume_inspect(&volume.name).await?.labels;
    Ok(labels.get(PREVIEW_LABEL) != Some(mark))
}

/// Renames the volume that still has the name, if it is that data and not a new one of the user's.
async fn set_aside(
    context: &Context,
    former: &FormerData,
    marker: GenerationMarker,
) -> Result<Option<String>> {
    let volume = context.volume();
    // The leader may have switched the volume to this data, and another operation may have replaced
    // it before this node had put it in place. It is then still staged.
    let staged = context.engine.volume_staged().await?;
    if let Some(staged) = staged.iter().find(|it| it.is_sealed && it.marker == Some(marker)) {
        return Ok(Some(context.engine.volume_set_staged_aside(staged.operation).await?));
    }
    if let Some(snapshot) = former.copy_snapshot {
        // Once the leader knows the name under which the old data was retained, the standby copy
        // holds the new data, and is left alone.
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
