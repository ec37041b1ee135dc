//! The requests that begin and cancel operations on a volume's data. The leader's loop takes all
//! further steps.

use super::handler::{Call, Handler};
use crate::context::Context;
use shoal_model::control::request::{
    AcknowledgeFailover, CancelVolumeOperation, ReplaceVolumeData, RestoreNewVolume,
};
use shoal_model::{NodeId, VolumeId};
use shoal_rules::Failure;
use shoal_rules::requests::volume::local_volume;
use shoal_rules::requests::volume_data::{
    acknowledgement, cancel, creation, has_begun, replacement,
};
use shoal_store::State;
use std::time::Duration;
use tokio::time::Instant;

/// A machine that was switched off a moment ago is given this long to be declared down.
const DOWN_WAIT_MAX: Duration = Duration::from_secs(4);
const DOWN_PERIOD: Duration = Duration::from_millis(50);

impl Handler for ReplaceVolumeData {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let context = call.context;
        if self.holder_is_off
            && call.state.volume(self.volume_id).is_some_and(|volume| !has_begun(volume, self.id))
        {
            await_silence(context, self.volume_id).await;
        }
        let decide = |state: &State| {
            let state = &context.gauge.attach(state);
            let is_missing = state
                .volume(self.volume_id)
                .is_some_and(|volume| context.volume_feeds.is_missing(volume));
            Ok((replacement(state, &self, is_missing, context.clock.now(), &*context.ids)?, ()))
        };
        let state = context.store.view();
        context.propose_decided(&state, decide).await
    }
}

/// Works like [`await_node_silence`], for the holder of a volume.
pub(super) async fn await_silence(context: &Context, id: VolumeId) {
    let holder = context.store.view().volume(id).map(|volume| volume.node_id);
    if let Some(node_id) = holder {
        await_node_silence(context, node_id).await;
    }
}

/// Gives a node that is said to be off a moment to stop counting as ready.
pub(super) async fn await_node_silence(context: &Context, id: NodeId) {
    let answers = || context.store.view().ready_node(id).is_some();
    let end = Instant::now() + DOWN_WAIT_MAX;
    while answers() && Instant::now() < end {
        tokio::time::sleep(DOWN_PERIOD).await;
    }
}

impl Handler for CancelVolumeOperation {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| {
            Ok((cancel(state, self.0, call.repeated, call.context.clock.now())?, ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for AcknowledgeFailover {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((acknowledgement(state, local_volume(state, self.0)?), ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RestoreNewVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((creation(state, &self, call.context.clock.now())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}
