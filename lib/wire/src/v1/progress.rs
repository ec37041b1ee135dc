//! How far a service has come. The leader computes it, so every client shows the same.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const PROGRESS: Endpoint<Progress> = Endpoint::new(
    Method::Get,
    "/services/{name}/progress",
    "Shows how far a service's tasks have converged to its spec.",
);

words! {
    /// `settling` means that all tasks are ready, but not yet for a second. `paused` is about the
    /// update, and `failed` about tasks that are not started again.
    pub enum Phase {
        Converging = "converging",
        Settling = "settling",
        Converged = "converged",
        Paused = "paused",
        Failed = "failed",
    }

    /// A canary is `well` once it has answered 50 requests, and no worse than the stable version.
    /// It is `failing` if it crashes, fails a quarter of its requests, or fails more of them than
    /// the stable version.
    pub enum CanaryHealth {
        Unproven = "unproven",
        Well = "well",
        Failing = "failing",
    }
}

objects! {
    /// How far the tasks of a service have converged to its spec.
    pub struct Progress {
        phase: Phase,
        /// Why it has paused or failed; otherwise empty.
        reason: String,
        desired_tasks: u64,
        /// Tasks that serve, or those of a job that have completed.
        ready_tasks: u64,
        /// One line for people, such as `2 out of 3 tasks  [2 running, 1 starting]`.
        summary: String,
        /// Why the last update was rolled back, once that rollback has ended.
        rolled_back: Option<String>,
        last_failure: Option<TaskFailure>,
        /// The stable version and the canary, while there is one; otherwise empty.
        versions: Vec<VersionProgress>,
        /// Null without a canary.
        canary_health: Option<CanaryHealth>,
        /// What only the running tasks could show, such as data in an anonymous volume.
        warnings: Vec<String>,
    }
    omitempty {
        /// The preliminary result of release analysis, in words, if it suggests a problem with the
        /// release.
        doubt: Option<String>,
        /// Grows by one with each update or rollback that replaces the tasks. A scheduled job has
        /// none.
        generation: Option<u64>,
        /// Whether the current generation comes from a rollback.
        is_rollback: bool,
    }

    /// One of the two versions that run during a canary.
    pub struct VersionProgress {
        /// Its number in the service's history.
        version: u64,
        canary: bool,
        image: String,
        /// Its share of the requests.
        percent: u8,
        desired_tasks: u64,
        ready_tasks: u64,
        /// The requests that the proxies have sent to its tasks.
        requests: u64,
        /// Those of them that got a status of 5xx, or no answer.
        errors: u64,
    }

    /// The most recent failure among the tasks of a service.
    pub struct TaskFailure {
        /// The id under which `GET /tasks/{id}/logs` has the log of the failed container.
        #[serde(rename = "TaskID")]
        task_id: String,
        /// The task's name, such as `web.3`.
        name: String,
        error: String,
        at: String,
        /// Whether it happened after the last change of the service.
        recent: bool,
        /// Whether the task has a terminal, so that its log has no frames.
        tty: bool,
    }
}
