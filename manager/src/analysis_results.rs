//! The leader's conclusions from the requests to routes. `loops::analysis` writes them, and they
//! are kept only in memory.

use shoal_model::ServiceId;
use shoal_model::route::traffic_poll::Score;
use shoal_rules::release_analysis::{Alarms, ReleaseResults};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The latest conclusions. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AnalysisResults {
    pub(crate) outcomes: watch::Sender<ReleaseResults>,
    /// The request counts so far for each release that is being analysed.
    pub(crate) scores: watch::Sender<BTreeMap<ServiceId, Score>>,
    pub(crate) alarms: watch::Sender<Alarms>,
}

/// Notifies a loop of the services whose conclusion has changed. The default subscription never
/// reports a change.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subscription<T> {
    receiver: Option<watch::Receiver<T>>,
    seen: T,
}

impl AnalysisResults {
    /// Wakes only the subscribers whose part has changed.
    pub(crate) fn publish(
        &self,
        outcomes: ReleaseResults,
        scores: BTreeMap<ServiceId, Score>,
        alarms: Alarms,
    ) {
        replace(&self.outcomes, outcomes);
        replace(&self.scores, scores);
        replace(&self.alarms, alarms);
    }
}

fn replace<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    sender.send_if_modified(|old| std::mem::replace(old, new) != *old);
}

impl<T: Clone + Default + PartialEq> Subscription<T> {
    pub(crate) fn to(sender: &watch::Sender<T>) -> Self {
        Self { receiver: Some(sender.subscribe()), seen: T::default() }
    }

    /// Waits until a new value may be available to [`Self::refresh`].
    pub(crate) async fn changed(&mut self) {
        if let Some(receiver) = &mut self.receiver
            && receiver.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// Loads the newest value. Returns the previous value, if it differs.
    pub(crate) fn refresh(&mut self) -> Option<T> {
        let newest = self.receiver.as_mut()?.borrow_and_update();
        (*newest != self.seen).then(|| std::mem::replace(&mut self.seen, T::clone(&newest)))
    }

    /// Returns the value that was loaded last. `None` if there is no publisher.
    pub(crate) fn seen(&self) -> Option<&T> {
        self.receiver.as_ref().map(|_| &self.seen)
    }
}
