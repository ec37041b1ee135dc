//! The loop that cleans up one-off tasks. The decision is made by [`clean_up`].

use super::silence::Silence;
use crate::runner::Reconciler;
use shoal_rules::service::one_off::clean_up;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};

/// Each pass looks at all one-off tasks, because there are few.
#[derive(Debug, Default)]
pub(super) struct OneOffLoop {
    silence: Silence,
}

impl Reconciler for OneOffLoop {
    const NAME: &'static str = "one-off tasks";

    fn ignores(&self, change: &Change, state: &State) -> bool {
        match change.newest() {
            Some(Entity::Task(task)) => task.one_off.is_none(),
            Some(Entity::Service(service)) => state.one_offs_of(service.id).next().is_none(),
            // Every node change matters, because the loop must notice when a down node returns,
            // even while that node has no one-off task.
            Some(Entity::Node(_)) => false,
            Some(Entity::Volume(volume)) => !volume.is_closed(),
            _ => true,
        }
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        clean_up(state, now.in_this_term(), &self.silence.watch(state, now.elapsed))
    }
}
