//! The stack watch: streams everything that a client displays during a deployment, in one response.
//!
//! The client may have a high-latency connection. So this manager, which is close to the leader,
//! makes the per-service queries on the client's behalf.

use super::shoal::{explanation_of, second_copy_of};
use crate::caller::Permission::ReadSensitive;
use crate::cluster::{self, ask};
use crate::convert::stack_out;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::ApiResult;
use crate::state::Api;
use crate::stream::v1_lines;
use axum::extract::{Path, State};
use futures_util::future;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::Uri;
use shoal_model::ServiceId;
use shoal_model::control::request::{GetProgress, GetStack};
use shoal_model::control::{WatchKind, WatchRequest, WatchStart};
use shoal_wire::v1::image::SecondCopy;
use shoal_wire::v1::progress::Phase;
use shoal_wire::v1::stack::{
    DeploymentState, ServiceNotes, ServiceStatus, StackStatus, StackUpdate, Stage, WATCH_STACK,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// The minimum interval between two polls of the stack, so that a burst of changes is handled at
/// once.
const SPACING: Duration = Duration::from_millis(50);
/// Not every change triggers a notification, so the stack is polled at least this often.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// The last line is resent after this much idle time, so that both ends notice a dead connection.
const REPEAT_PERIOD: Duration = Duration::from_secs(1);
/// How long to wait before asking for an explanation of a service's state. A service that converges
/// sooner gets none.
const FIRST_EXPLANATION_AFTER: Duration = Duration::from_secs(2);
const EXPLANATION_PERIOD: Duration = Duration::from_secs(1);
/// The maximum number of services about which one watch queries the leader concurrently.
const QUESTIONS_AT_ONCE_MAX: usize = 8;

pub(super) fn routes() -> Vec<Route> {
    // The status and the explanations quote the errors of tasks, so the watch needs
    // `ReadSensitive`.
    vec![v1_raw(&WATCH_STACK, ReadSensitive.viewer(), watch)]
}

async fn watch(State(api): State<Api>, Path(stack): Path<String>, uri: Uri) -> ApiResult {
    query::<()>(&uri)?;
    // Subscribe before the first poll, so that no change between the two is missed.
    let request = WatchRequest {
        kinds: [WatchKind::Service, WatchKind::Task].into(),
        service_id: None,
        start: WatchStart::Now,
    };
    let changes = announcements(&api, request)?;
    let mut follower =
        Follower { api: api.clone(), stack, changes, deployment_id: None, known: BTreeMap::new() };
    let first = follower.look().await?;
    let later = stream::unfold((follower, first.clone()), |(mut follower, last)| async move {
        let update = follower.next(&last).await?;
        Some((update.clone(), (follower, update)))
    });
    Ok(v1_lines(&api, stream::iter([first]).chain(later).boxed()))
}

/// Returns a stream with one item for each change. If the watch breaks, the stream yields nothing
/// more, and polling continues on the timer alone.
fn announcements(api: &Api, request: WatchRequest) -> ApiResult<BoxStream<'static, ()>> {
    Ok(cluster::watch(api, request)?.map(drop).chain(stream::pending()).boxed())
}

struct Follower {
    api: Api,
    stack: String,
    changes: BoxStream<'static, ()>,
    /// The id of the deployment to which `known` refers.
    deployment_id: Option<String>,
    /// The released services, by name.
    known: BTreeMap<String, Known>,
}

/// The cached responses of the leader about one service in its current stage.
struct Known {
    stage: Stage,
    explain_at: Instant,
    notes: ServiceNotes,
}

impl Follower {
    /// Returns the line that follows `last`. `None` ends the stream. A client that wants more sends
    /// a new request, and gets the error from that request.
    async fn next(&mut self, last: &StackUpdate) -> Option<StackUpdate> {
        if !is_under_way(&last.status) && !awaits_copy(last) {
            return None;
        }
        let repeat_at = Instant::now() + REPEAT_PERIOD;
        let longest = if is_end_near(last) { SPACING } else { LOOK_PERIOD };
        loop {
            let began = Instant::now();
            drop(timeout_at(began + longest, self.changes.next()).await);
            let changes = &mut self.changes;
            let burst = async move { while changes.next().await.is_some() {} };
            drop(timeout_at(began + SPACING, burst).await);
            let update = self.look().await.ok()?;
            if update != *last || Instant::now() >= repeat_at {
                return Some(update);
            }
        }
    }

    async fn look(&mut self) -> ApiResult<StackUpdate> {
        let status = stack_out::status(ask(&self.api, GetStack(self.stack.clone())).await?);
        let deployment_id = status.versions.last().map(|version| version.deployment_id.clone());
        if self.deployment_id != deployment_id {
            self.deployment_id = deployment_id;
            self.known.clear();
        }
        let turns = Semaphore::new(QUESTIONS_AT_ONCE_MAX);
        let mut questions = Vec::new();
        for service in &status.services {
            let id = service.id.as_deref().and_then(|id| id.parse::<ServiceId>().ok());
            if let Some(id) = id
                && !matches!(service.stage, Stage::Waiting | Stage::Skipped)
            {
                let before = self.known.remove(&service.name);
                questions.push(learn(&self.api, &turns, id, service, before));
            }
        }
        let answers = future::join_all(questions).await;
        self.known = answers.into_iter().collect();
        let notes = self.known.iter().map(|(name, known)| (name.clone(), known.notes.clone()));
        Ok(StackUpdate { status, notes: notes.collect() })
    }
}

/// Makes the queries that are due for one service. The results are used only for messages, so a
/// failed query does not end the watch.
async fn learn(
    api: &Api,
    turns: &Semaphore,
    id: ServiceId,
    service: &ServiceStatus,
    before: Option<Known>,
) -> (String, Known) {
    // Acquiring fails only if the semaphore is closed, and nothing closes it.
    let _turn = turns.acquire().await;
    let stage = service.stage;
    let mut known = match before {
        Some(known) if known.stage == stage => known,
        _ => {
            let mut notes = ServiceNotes::default();
            if stage != Stage::Released
                && let Ok(progress) = ask(api, GetProgress(id)).await
            {
                notes.warnings = progress.warnings;
            }
            Known { stage, explain_at: Instant::now() + FIRST_EXPLANATION_AFTER, notes }
        }
    };
    known.notes.explanation = None;
    if stage == Stage::Released && is_converging(service) && Instant::now() >= known.explain_at {
        known.notes.explanation = explanation_of(api, id).await.ok();
        known.explain_at = Instant::now() + EXPLANATION_PERIOD;
    }
    if stage == Stage::Converged && known.notes.second_copy != Some(SecondCopy::Done) {
        known.notes.second_copy = Some(match second_copy_of(api, id).await {
            Ok(copy) => copy,
            // The service was removed, so there is no image left to copy.
            Err(err) if err.status().is_client_error() => SecondCopy::Done,
            Err(_) => SecondCopy::Unknown,
        });
    }
    (service.name.clone(), known)
}

fn is_converging(service: &ServiceStatus) -> bool {
    service.progress.as_ref().is_some_and(|progress| progress.phase == Phase::Converging)
}

fn is_under_way(status: &StackStatus) -> bool {
    let state = status.versions.last().map(|version| version.state);
    matches!(state, Some(DeploymentState::Preparing | DeploymentState::Releasing))
}

fn awaits_copy(update: &StackUpdate) -> bool {
    let mut copies = update.notes.values().filter_map(|notes| notes.second_copy.as_ref());
    copies.any(|copy| *copy != SecondCopy::Done)
}

/// Whether a deployment is in its last steps. Those change no service or task, so the watch does
/// not announce them.
fn is_end_near(update: &StackUpdate) -> bool {
    let status = &update.status;
    let awaits_decision = status.canary.as_ref().is_some_and(|canary| canary.ready);
    is_under_way(status) && !awaits_decision && !status.services.iter().any(is_converging)
}
