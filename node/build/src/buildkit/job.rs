//! One build as BuildKit's clients see it: the request, its progress so far, and its results.

use crate::cache::now;
use crate::files::Files;
use crate::finish::Built;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_buildkit::Message as _;
use shoal_buildkit::grpc::{Result, Status};
use shoal_buildkit::names::random_id;
use shoal_buildkit::proto::control::{BuildHistoryRecord, Exporter, StatusResponse};
use shoal_buildkit::proto::timestamp;
use shoal_image::RegistryAuth;
use shoal_model::Timestamp;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{SetOnce, watch};
use tokio_util::sync::CancellationToken;

/// The maximum size of a job's buffered updates. A build never waits for its watchers, so a watcher
/// that lags by more than this misses the oldest updates.
const UPDATES_BYTES_MAX: usize = 16 << 20;
const RESULTS_MAX: usize = 64;

/// Options or results, by name.
pub type Attributes = BTreeMap<String, String>;

/// The type and the attributes of an exporter or a cache.
pub type Typed = (String, Attributes);

/// The client's build request.
#[derive(Default)]
pub struct BuildRequest {
    pub session: String,
    pub attributes: Attributes,
    pub exporters: Vec<Typed>,
    pub cache_imports: Vec<Typed>,
    pub cache_exports: Vec<Typed>,
    pub entitlements: Vec<String>,
    /// The credentials that came with the request, by registry. Only a push needs them here.
    pub credentials: BTreeMap<String, RegistryAuth>,
    /// Whether the client's session has a policy that must be checked for each build input.
    pub has_policy: bool,
    /// Whether the build is hidden from the history.
    pub is_internal: bool,
}

/// The result that a gateway reference points to.
pub(crate) enum Solved {
    Image(Box<Built>),
    Files(Files),
}

/// One build, from its request until it leaves the history.
pub struct Job {
    pub id: String,
    pub(crate) created: Timestamp,
    pub request: BuildRequest,
    pub cancel: CancellationToken,
    /// The outcome of a build that its client drives through the gateway: an error, or the id of
    /// its result if it has one.
    pub(crate) returned: SetOnce<Result<Option<String>>>,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The buffered progress updates. Each is a `StatusResponse`, stored encoded so that its size
    /// is known and small.
    updates: VecDeque<Bytes>,
    update_bytes: usize,
    dropped_updates: usize,
    steps: Steps,
    results: BTreeMap<String, Arc<Solved>>,
    end: Option<(Timestamp, Result<Attributes>)>,
}

/// The step counts of a job, for the build history.
#[derive(Default)]
pub(crate) struct Steps {
    pub(crate) started: i32,
    pub(crate) completed: i32,
    pub(crate) cached: i32,
}

impl Job {
    /// Creates a job. It ends early when `cancel` is cancelled.
    pub fn new(id: String, request: BuildRequest, cancel: CancellationToken) -> Arc<Self> {
        let returned = SetOnce::new();
        let state = watch::Sender::default();
        Arc::new(Self { id, created: now(), request, cancel, returned, state })
    }

    pub(crate) async fn unless_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.cancel.run_until_cancelled(work).await.unwrap_or_else(|| Err(Status::cancelled()))
    }

    pub(crate) fn emit(&self, update: &StatusResponse) {
        let update = Bytes::from(update.encode_to_vec());
        self.state.send_modify(|state| {
            state.update_bytes += update.len();
            state.updates.push_back(update);
            while state.update_bytes > UPDATES_BYTES_MAX
                && let Some(oldest) = state.updates.pop_front()
            {
                state.update_bytes -= oldest.len();
                state.dropped_updates += 1;
            }
        });
    }

    pub(crate) fn count(&self, change: &dyn Fn(&mut Steps)) {
        self.state.send_modify(|state| change(&mut state.steps));
    }

    /// All updates, from the first to the end of the job. Each is an encoded `StatusResponse`.
    pub fn updates(&self) -> BoxStream<'static, Bytes> {
        let next = async |(mut states, at): (watch::Receiver<State>, usize)| {
            let has_news = |state: &State| {
                state.end.is_some() || at < state.dropped_updates + state.updates.len()
            };
            let (update, at) = {
                let state = states.wait_for(has_news).await.ok()?;
                let at = at.max(state.dropped_updates);
                (state.updates.get(at - state.dropped_updates)?.clone(), at + 1)
            };
            Some((update, (states, at)))
        };
        stream::unfold((self.state.subscribe(), 0), next).boxed()
    }

    /// Keeps a result until the job ends, and returns its id.
    pub(crate) fn keep(&self, result: Solved) -> Result<String> {
        let id = random_id();
        let mut kept = false;
        self.state.send_modify(|state| {
            kept = state.end.is_none() && state.results.len() < RESULTS_MAX;
            state.results.extend(kept.then(|| (id.clone(), Arc::new(result))));
        });
        let refusal = || {
            Status::invalid(format!(
                "the build has ended, or has reached its limit of {RESULTS_MAX} results"
            ))
        };
        kept.then_some(id).ok_or_else(refusal)
    }

    pub(crate) fn result(&self, id: &str) -> Option<Arc<Solved>> {
        self.state.borrow().results.get(id).cloned()
    }

    pub(crate) fn end(&self, outcome: Result<Attributes>) {
        self.state.send_modify(|state| {
            state.results.clear();
            state.end = Some((now(), outcome));
        });
        self.cancel.cancel();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.borrow().end.is_some()
    }

    /// The error that the job has ended with.
    pub(crate) fn failure(&self) -> Option<Status> {
        self.state.borrow().end.as_ref()?.1.clone().err()
    }

    /// Roughly how many bytes of memory the job holds.
    pub(crate) fn bytes(&self) -> usize {
        let record = self.record().encoded_len();
        self.state.borrow().update_bytes + record
    }

    /// The job as `buildx history` shows it.
    pub(crate) fn record(&self) -> BuildHistoryRecord {
        let state = self.state.borrow();
        let exporter = |(kind, attributes): &Typed| Exporter {
            r#type: kind.clone(),
            attrs: attributes.clone().into_iter().collect(),
        };
        let outcome = state.end.as_ref().map(|(_, outcome)| outcome.clone());
        BuildHistoryRecord {
            r#ref: self.id.clone(),
            frontend: "dockerfile.v0".to_owned(),
            frontend_attrs: self.request.attributes.clone().into_iter().collect(),
            exporters: self.request.exporters.iter().map(exporter).collect(),
            error: outcome.clone().and_then(Result::err).map(Into::into),
            exporter_response: outcome.and_then(Result::ok).into_iter().flatten().collect(),
            created_at: Some(timestamp(self.created)),
            completed_at: state.end.as_ref().map(|(time, _)| timestamp(*time)),
            num_cached_steps: state.steps.cached,
            num_total_steps: state.steps.started,
            num_completed_steps: state.steps.completed,
            ..BuildHistoryRecord::default()
        }
    }
}
