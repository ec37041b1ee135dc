//! What the leader has concluded from the requests of routes. `loops::analysis` writes it, and it
//! lives in memory only.

use shoal_model::ServiceId;
use shoal_model::route::traffic_poll::Score;
use shoal_rules::release_analysis::{Alarms, ReleaseResults};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The latest conclusions. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AnalysisResults {
    pub(crate) outcomes: watch::Sender<ReleaseResults>,
    /// The numbers so far of each release that is surveyed.
    pub(crate) scores: watch::Sender<BTreeMap<ServiceId, Score>>,
    pub(crate) alarms: watch::Sender<Alarms>,
}

/// Tells a loop for which services a conclusion has changed. The default one never learns of any.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subscription<T> {
    receiver: Option<watch::Receiver<T>>,
    seen: T,
}

impl AnalysisResults {
    /// Wakes only those whose part has changed.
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

    /// Returns when there may be something new to [`Self::refresh`].
    pub(crate) async fn changed(&mut self) {
        if let Some(receiver) = &mut self.receiver
            && receiver.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// Takes the newest value. Returns the one before, if that differs.
    pub(crate) fn refresh(&mut self) -> Option<T> {
        let newest = self.receiver.as_mut()?.borrow_and_update();
        (*newest != self.seen).then(|| std::mem::replace(&mut self.seen, T::clone(&newest)))
    }

    /// The value that was taken last. `None` if nobody publishes any.
    pub(crate) fn seen(&self) -> Option<&T> {
        self.receiver.as_ref().map(|_| &self.seen)
    }
}
