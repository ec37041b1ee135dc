//! The requests that choose backups and restore them, or run restore tests.

use super::handler::{Call, Handler};
use super::volume_data::await_silence;
use shoal_model::Volume;
use shoal_model::control::request::{RehearseVolume, RestoreVolumes};
use shoal_model::volume::restore::{Decision, Goal, RestoreAnswer};
use shoal_rules::Failure;
use shoal_rules::data::volumes::restore::Planner;
use shoal_rules::requests::volume_restore::{
    Leader, Outcome, check, decide, stranded, test_restore, wanted,
};
use shoal_store::State;

impl Handler for RestoreVolumes {
    async fn handle(self, call: Call<'_>) -> Result<RestoreAnswer, Failure> {
        let context = call.context;
        check(call.state, &self)?;
        let now = context.clock.now();
        let wanted = match wanted(Planner { state: call.state, request: &self, now })? {
            Ok(wanted) => wanted,
            Err(lists) => return Ok(RestoreAnswer::Needs { lists, now }),
        };
        let holder = wanted.iter().find_map(|named| named.id);
        if let Some(id) = holder.filter(|_| self.holder_is_off && self.goal != Goal::All) {
            await_silence(context, id).await;
        }
        let mut all = Outcome::default();
        for named in &wanted {
            let is_named = |decision: &Decision| match decision {
                Decision::Begun { volume, volume_id, .. } => {
                    named.id.map_or(*volume == named.name, |id| id == *volume_id)
                }
                Decision::Chosen(_) | Decision::InDoubt { .. } | Decision::Refused { .. } => false,
            };
            if all.decisions.iter().any(is_named) {
                continue;
            }
            let decide = |state: &State| {
                let is_missing = &|volume: &Volume| context.volume_feeds.is_missing(volume);
                let leader = Leader { now: context.clock.now(), ids: &*context.ids, is_missing };
                Ok(decide(leader, &context.gauge.attach(state), &self, named))
            };
            let outcome = context.propose_decided(&*context.fresh_view().await?, decide).await?;
            all.decisions.extend(outcome.decisions);
            all.notes.extend(outcome.notes);
        }
        for note in stranded(&*context.fresh_view().await?, &all.decisions) {
            if !all.notes.contains(&note) {
                all.notes.push(note);
            }
        }
        Ok(RestoreAnswer::Decided { decisions: all.decisions, notes: all.notes })
    }
}

impl Handler for RehearseVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide =
            |state: &State| Ok((test_restore(state, &self, call.context.clock.now())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}
