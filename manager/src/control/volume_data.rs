//! The requests that begin and cancel operations on a volume's data. The leader's loop takes all
//! further steps.

use super::handler::{Call, Handler};
use crate::context::Context;
use shoal_model::control::request::{
    AcknowledgeFailover, CancelVolumeOperation, ReplaceVolumeData, RestoreNewVolume,
};
use shoal_model::volume::DataSource;
use shoal_model::{NodeId, Volume, VolumeId};
use shoal_rules::Failure;
use shoal_rules::requests::volume::local_volume;
use shoal_rules::requests::volume_data::{
    acknowledgement, cancel, creation, has_begun, replacement,
};
use shoal_store::State;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for a machine that was just powered off to be declared down, or for a standby
/// to report to a new leader.
const WAIT_MAX: Duration = Duration::from_secs(4);
const WAIT_PERIOD: Duration = Duration::from_millis(50);

impl Handler for ReplaceVolumeData {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let context = call.context;
        let volume = call.state.volume(self.volume_id);
        if let Some(volume) = volume.filter(|volume| !has_begun(volume, self.id)) {
            let is_known = |state: &State| {
                (!self.holder_is_off || state.ready_node(volume.node_id).is_none())
                    && (self.source != DataSource::Copy || knows_copies(context, state, volume))
            };
            wait_briefly(context, is_known).await;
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

/// Whether the records of the volume's group reflect what its standbys have now, ignoring standbys
/// that are down. A failover chooses its node and its recovery point from these records.
fn knows_copies(context: &Context, state: &State, volume: &Volume) -> bool {
    let ids = volume.status.together.iter().chain([&volume.id]);
    ids.filter_map(|id| state.volume(*id)).all(|member| {
        member.status.copies.iter().all(|copy| {
            state.node(copy.node_id).is_none_or(|node| node.is_down())
                || context.volume_feeds.confirms(member, copy)
        })
    })
}

/// Works like [`await_node_silence`], for the primary node of a volume.
pub(super) async fn await_silence(context: &Context, id: VolumeId) {
    let holder = context.store.view().volume(id).map(|volume| volume.node_id);
    if let Some(node_id) = holder {
        await_node_silence(context, node_id).await;
    }
}

/// Waits briefly for a node that the user has declared powered off to stop counting as ready.
pub(super) async fn await_node_silence(context: &Context, id: NodeId) {
    wait_briefly(context, |state| state.ready_node(id).is_none()).await;
}

/// Waits until the store meets a condition, or for [`WAIT_MAX`].
async fn wait_briefly(context: &Context, holds: impl Fn(&State) -> bool + Send) {
    let end = Instant::now() + WAIT_MAX;
    while !holds(&context.store.view()) && Instant::now() < end {
        tokio::time::sleep(WAIT_PERIOD).await;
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
