//! Volumes of the cluster.

use super::error::Failure;
use super::handler::{Call, Handler};
use shoal_model::Volume;
use shoal_model::command::{ObjectKey, StoreAction};
use shoal_model::control::request::{ListVolumes, RemoveVolume};

impl Handler for ListVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Volume>, Failure> {
        let Call { state, .. } = call;
        let volumes = state.volumes().map(|volume| Volume::clone(volume));
        Ok(volumes.collect())
    }
}

impl Handler for RemoveVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id } = self;
        let Call { context, state, repeated, .. } = call;
        let Some(volume) = state.volume(id) else {
            if repeated {
                return Ok(());
            }
            return Err(Failure::not_found("volume", id));
        };
        if let Some(task) = state.volume_user(volume) {
            return Err(Failure::precondition(format!(
                "volume `{}` is used by task `{}` of service `{}`: scale the service down or remove it first",
                volume.name,
                task.name(),
                task.service_name
            )));
        }
        let key = ObjectKey::Volume(id);
        let version = Some(volume.meta.version);
        context.propose(vec![StoreAction::Remove { key, version }]).await?;
        Ok(())
    }
}
