//! Notes how far a request has come and what it has met, in case that it fails.

use crate::task::Task;
use crate::upload::Progress;
use parking_lot::Mutex;
use shoal_model::route::failed_requests::Cause;
use std::sync::Arc;
use std::time::Instant;

/// The notes of one request. They outlive its future, which is dropped if the client leaves.
#[derive(Default)]
pub(crate) struct Course(Mutex<Notes>);

#[derive(Default)]
pub(crate) struct Notes {
    /// The request has passed the route's guards.
    pub(crate) is_admitted: bool,
    pub(crate) upload: Option<Arc<Progress>>,
    /// The task that is being asked, or that has answered.
    pub(crate) task: Option<Arc<Task>>,
    /// When the request last found no task that took it.
    pub(crate) held_until: Option<Instant>,
    /// The failed attempt that explains most.
    pub(crate) fault: Option<(Cause, Arc<Task>)>,
}

impl Course {
    pub(crate) fn admitted(&self) {
        self.0.lock().is_admitted = true;
    }

    pub(crate) fn uploads(&self, progress: Arc<Progress>) {
        self.0.lock().upload = Some(progress);
    }

    pub(crate) fn goes_to(&self, task: &Arc<Task>) {
        self.0.lock().task = Some(Arc::clone(task));
    }

    /// The request has waited for a task until now.
    pub(crate) fn was_held(&self) {
        self.0.lock().held_until = Some(Instant::now());
    }

    /// The present attempt has failed. A task that dies of a request refuses the next attempts, so
    /// a failure to connect replaces no earlier fault.
    pub(crate) fn failed(&self, cause: Cause) {
        let mut notes = self.0.lock();
        let Some(task) = notes.task.take() else { return };
        let was_taken =
            matches!(cause, Cause::ConnectionClosed | Cause::InvalidAnswer | Cause::TimedOut);
        if was_taken || notes.fault.is_none() {
            notes.fault = Some((cause, task));
        }
    }

    pub(crate) fn answered_by(&self, task: &Arc<Task>) {
        let mut notes = self.0.lock();
        if !notes.task.as_ref().is_some_and(|asked| Arc::ptr_eq(asked, task)) {
            notes.task = Some(Arc::clone(task));
        }
        notes.fault = None;
    }

    pub(crate) fn notes(&mut self) -> &mut Notes {
        self.0.get_mut()
    }
}
