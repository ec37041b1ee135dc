//! Records a request's progress and the errors that it ran into, for use if the request fails.

use crate::task::Task;
use crate::upload::Progress;
use parking_lot::Mutex;
use shoal_model::route::failed_requests::Cause;
use std::sync::Arc;
use std::time::Instant;

/// What has been recorded for one request. This outlives the request's future, which is dropped if
/// the client disconnects.
#[derive(Default)]
pub(crate) struct Course(Mutex<Notes>);

#[derive(Default)]
pub(crate) struct Notes {
    /// Whether the request has passed the route's access control.
    pub(crate) is_admitted: bool,
    pub(crate) upload: Option<Arc<Progress>>,
    /// The task to which the request is being sent, or that has responded.
    pub(crate) task: Option<Arc<Task>>,
    /// The last time at which the request was waiting because no task accepted it.
    pub(crate) held_until: Option<Instant>,
    /// The failed attempt that best explains the failure.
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

    /// Records that the request has been waiting for a task until now.
    pub(crate) fn was_held(&self) {
        self.0.lock().held_until = Some(Instant::now());
    }

    /// Records that the current attempt failed. A connection failure does not overwrite an earlier
    /// cause, because a task that a request has crashed refuses the following attempts.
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
