//! Stages a volume's data on an operation's target node, if the data does not come from the primary
//! node.

use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::jobs::Retries;
use crate::{adoption, copies, restore};
use shoal_model::OperationId;
use shoal_model::volume::DataSource;
use shoal_model::volume::feed::Progress;
use shoal_model::volume::found::LocalData;

/// Stages the data, seals it as complete, and reports the result to the leader.
pub(crate) async fn stage(context: &Context, operation: OperationId, source: DataSource) {
    let mut retries = Retries::default();
    loop {
        match attempt(context, operation, &source).await {
            Ok(()) => return context.report_progress(operation, Progress::Staged),
            Err(err) if err.is_lasting() => return context.fail(operation, &err),
            Err(err) => retries.after(&context.volume().name, &err).await,
        }
    }
}

async fn attempt(context: &Context, operation: OperationId, source: &DataSource) -> Result<()> {
    context.refuse_other_containers()?;
    context.unstage_rivals(operation).await?;
    let engine = &context.engine;
    // Data that is already sealed as complete is never staged again, because the leader may already
    // rely on it.
    if engine.volume_staged().await?.iter().any(|it| it.operation == operation && it.is_sealed) {
        return Ok(());
    }
    engine.volume_unstage(operation).await?;
    match source {
        DataSource::Copy => copies::promote(context, operation).await?,
        DataSource::Backup { repository, choice } => {
            context.until(|order| order.restore_credentials.is_some()).await;
            let staged = context.stage(operation).await?;
            restore::stage(context, repository, choice, &staged.data).await?;
        }
        DataSource::Empty => drop(context.stage(operation).await?),
        DataSource::Local(LocalData::Volume(name)) => {
            return adoption::check_volume(context, name).await;
        }
        DataSource::Local(LocalData::Directory(path)) => {
            adoption::copy_directory(context, operation, path.as_ref()).await?
        }
        DataSource::Holder => {
            return Err(VolumeError::Failed("only the primary node has the data".to_owned()));
        }
    }
    engine.volume_seal(operation).await?;
    context.refuse_other_containers()
}
