//! The leader's loop for alerts. The conditions and the outboxes are in the store.

use super::notifier::{Notifier, RETRY_PERIOD, Sender};
use crate::context::Context;
use crate::runner::Reconciler;
use shoal_model::monitoring::alert::Receiver;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};

/// Sends the cluster's conditions to receivers. Every pass examines all conditions.
pub(crate) struct ClusterAlerts(Notifier);

impl ClusterAlerts {
    pub(crate) fn new(context: &Context) -> Self {
        Self(Notifier::new(context, Sender::Leader))
    }
}

impl Reconciler for ClusterAlerts {
    const NAME: &'static str = "alerts";

    async fn wakeup(&mut self) {
        self.0.request_ended().await;
    }

    fn ignores(&self, change: &Change, _: &State) -> bool {
        !matches!(
            change.key,
            ObjectKey::Condition(..) | ObjectKey::Receiver(_) | ObjectKey::Silence(_)
        )
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, _: Moment, _: &dyn IdSource) -> Pass {
        let conditions = state.conditions().map(|condition| &**condition);
        let round = self.0.pass(state, conditions, |receiver| Some(receiver.outbox.clone()));
        let mut pass = Pass { actions: Vec::new(), wake_after: round.wake_after };
        for (Receiver { id, meta, spec, .. }, outbox) in round.changed {
            let next = Receiver { id: *id, meta: *meta, spec: spec.clone(), outbox };
            pass.actions.push(StoreAction::Update(Object::Receiver(Box::new(next))));
            // A successful write triggers the next pass. This timer is for the case that the store
            // rejects the write.
            pass.wake_after(RETRY_PERIOD);
        }
        pass
    }
}
