//! Keeps the anonymous volumes in the task's status up to date.

use super::Driver;
use crate::runtime::Running;
use shoal_model::Task;
use shoal_model::spec::lifecycle::{AnonymousVolume, Lifecycle};
use std::time::Duration;

/// The shortest time between two searches for data in anonymous volumes. The time grows with the
/// age of the task's status, up to `SEARCH_PERIOD_MAX`.
const SEARCH_PERIOD_MIN: Duration = Duration::from_secs(10);
const SEARCH_PERIOD_MAX: Duration = Duration::from_secs(300);

impl Driver {
    /// Records the anonymous volumes of a new container, carrying over what is known about them
    /// from earlier containers.
    pub(super) fn note_anonymous_volumes(&mut self, task: &Task, running: &Running) {
        if task.spec.lifecycle != Lifecycle::Compose {
            return;
        }
        let mut known = std::mem::take(&mut self.local.status.anonymous_volumes);
        let inherited = task.terms.inherits_from.and_then(|id| self.shared.reports.get(id));
        known.extend(inherited.into_iter().flat_map(|status| status.anonymous_volumes));
        let noted = running.anonymous_volumes.iter().map(|volume| AnonymousVolume {
            has_data: known.iter().any(|old| old.name == volume.name && old.has_data),
            ..volume.clone()
        });
        self.local.status.anonymous_volumes = noted.collect();
    }

    /// The time until the next search for data. `None` if no volume is left to search.
    pub(super) fn next_search(&self) -> Option<Duration> {
        self.local.status.anonymous_volumes.iter().any(|volume| !volume.has_data).then(|| {
            let age = self.shared.clock.now().since(self.local.status.at);
            (age / 4).clamp(SEARCH_PERIOD_MIN, SEARCH_PERIOD_MAX)
        })
    }

    /// Looks for data in the task's anonymous volumes. It does nothing while an update watches the
    /// task, because a new status would restart the monitor window.
    pub(super) async fn search_for_data(&mut self, task: &Task) {
        let Some(id) =
            self.local.container().filter(|_| !self.local.is_monitored(task, self.shared.now()))
        else {
            return;
        };
        for volume in &mut self.local.status.anonymous_volumes {
            if !volume.has_data {
                let search = self.shared.runtime.has_data(&volume.name);
                volume.has_data = self.shared.leased(task, id, search).await;
            }
        }
        self.publish();
    }
}
