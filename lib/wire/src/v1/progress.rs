//! The progress of a service's rollout. The leader computes it, so that all clients show the same
//! result.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const PROGRESS: Endpoint<Progress> = Endpoint::new(
    Method::Get,
    "/services/{name}/progress",
    "Shows how far a service's tasks have converged to its spec.",
);

words! {
    /// The phase of a service's rollout. `settling` means that all tasks are ready, but for less
    /// than a second so far. `paused` means that the update is paused, and `failed` that tasks have
    /// failed and will not be restarted.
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
        /// Problems that can only be detected in running tasks, such as data in an anonymous
        /// volume.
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
        /// The percentage of requests that this version receives.
        percent: u8,
        desired_tasks: u64,
        ready_tasks: u64,
        /// The requests that the proxies have sent to its tasks.
        requests: u64,
        /// The number of those requests that got a 5xx status or no response.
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
        /// Whether the task has a terminal, in which case its log is a raw stream rather than
        /// multiplexed frames.
        tty: bool,
    }
}
