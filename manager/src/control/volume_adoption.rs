//! The requests that adopt data as a volume, and declare a node to be off.

use super::handler::{Call, Handler};
use super::volume_data::{await_node_silence, await_silence};
use shoal_model::control::request::{AdoptVolume, DeclareNodeOff};
use shoal_rules::Failure;
use shoal_rules::requests::volume_adoption::{adoption, declaration};
use shoal_rules::requests::volume_data::has_begun;
use shoal_store::State;

impl Handler for AdoptVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let context = call.context;
        if self.holder_is_off
            && call.state.volume(self.volume_id).is_some_and(|volume| !has_begun(volume, self.id))
        {
            await_silence(context, self.volume_id).await;
        }
        let decide =
            |state: &State| Ok((adoption(state, &self, context.clock.now(), &*context.ids)?, ()));
        context.propose_decided(&context.store.view(), decide).await
    }
}

impl Handler for DeclareNodeOff {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let context = call.context;
        await_node_silence(context, self.0).await;
        let decide = |state: &State| Ok((declaration(state, self.0, context.clock.now())?, ()));
        context.propose_decided(&context.store.view(), decide).await
    }
}
