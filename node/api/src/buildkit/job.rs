//! One build as BuildKit's clients see it: the request, its progress so far, and its results.

use crate::time::now;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_build::{Built, Files};
use shoal_image::RegistryAuth;
use shoal_model::Timestamp;
use shoal_transport::buildkit::random_id;
use shoal_transport::grpc::{Result, Status};
use shoal_transport::protobuf::{Attributes, Encoded, Message, message};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{SetOnce, watch};
use tokio_util::sync::CancellationToken;

/// A build never waits for its watchers. A watcher that lags by more than this misses the oldest updates.
const UPDATES_BYTES_MAX: usize = 16 << 20;
const RESULTS_MAX: usize = 64;

/// The type and the attributes of an exporter or a cache.
pub(crate) type Typed = (String, Attributes);

/// The client's build request.
#[derive(Default)]
pub(crate) struct Order {
    pub(crate) session: String,
    pub(crate) attributes: Attributes,
    pub(crate) exporters: Vec<Typed>,
    pub(crate) cache_imports: Vec<Typed>,
    pub(crate) cache_exports: Vec<Typed>,
    pub(crate) entitlements: Vec<String>,
    /// By registry, if they came with the request. Only a push needs them here.
    pub(crate) credentials: BTreeMap<String, RegistryAuth>,
    /// The session has a policy that is asked about each input.
    pub(crate) has_policy: bool,
    /// It is not shown in the history.
    pub(crate) is_internal: bool,
}

/// The result that a gateway reference points to.
pub(crate) enum Solved {
    Image(Box<Built>),
    Files(Files),
}

pub(crate) struct Job {
    pub(crate) id: String,
    pub(crate) created: Timestamp,
    pub(crate) order: Order,
    pub(crate) cancel: CancellationToken,
    /// The `ReturnRequest` of a client that drives the build through the gateway.
    pub(crate) returned: SetOnce<Message>,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// Each is a `StatusResponse`.
    updates: VecDeque<Encoded>,
    update_bytes: usize,
    dropped_updates: usize,
    steps: Steps,
    results: BTreeMap<String, Arc<Solved>>,
    end: Option<(Timestamp, Result<Attributes>)>,
}

/// Counts for the history.
#[derive(Default)]
pub(crate) struct Steps {
    pub(crate) started: u64,
    pub(crate) completed: u64,
    pub(crate) cached: u64,
}

impl Job {
    pub(crate) fn new(id: String, order: Order, cancel: CancellationToken) -> Arc<Self> {
        let (returned, state) = (SetOnce::new(), watch::Sender::default());
        Arc::new(Self { id, created: now(), order, cancel, returned, state })
    }

    pub(crate) async fn unless_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.cancel.run_until_cancelled(work).await.unwrap_or_else(|| Err(Status::cancelled()))
    }

    pub(crate) fn tell(&self, update: Encoded) {
        self.state.send_modify(|state| {
            state.update_bytes += update.0.len();
            state.updates.push_back(update);
            while state.update_bytes > UPDATES_BYTES_MAX
                && let Some(oldest) = state.updates.pop_front()
            {
                state.update_bytes -= oldest.0.len();
                state.dropped_updates += 1;
            }
        });
    }

    pub(crate) fn count(&self, change: &dyn Fn(&mut Steps)) {
        self.state.send_modify(|state| change(&mut state.steps));
    }

    /// All updates, from the first to the end of the job.
    pub(crate) fn updates(&self) -> BoxStream<'static, Encoded> {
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
        let (id, mut kept) = (random_id(), false);
        self.state.send_modify(|state| {
            kept = state.end.is_none() && state.results.len() < RESULTS_MAX;
            state.results.extend(kept.then(|| (id.clone(), Arc::new(result))));
        });
        let refusal =
            || Status::invalid(format!("the build has ended, or has {RESULTS_MAX} results"));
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

    /// The error that it has ended with.
    pub(crate) fn failure(&self) -> Option<Status> {
        self.state.borrow().end.as_ref()?.1.clone().err()
    }

    /// About what it holds in memory.
    pub(crate) fn bytes(&self) -> usize {
        let record = self.record().0.len();
        self.state.borrow().update_bytes + record
    }

    /// Its `BuildHistoryRecord`.
    pub(crate) fn record(&self) -> Encoded {
        let state = self.state.borrow();
        let exporters = self.order.exporters.iter();
        let record = message()
            .put(1, &self.id)
            .put(2, "dockerfile.v0")
            .map(3, &self.order.attributes)
            .each(4, exporters.map(|(kind, attributes)| message().put(1, kind).map(2, attributes)))
            .time(6, Some(self.created))
            .time(7, state.end.as_ref().map(|(time, _)| *time))
            .number(15, state.steps.cached)
            .number(16, state.steps.started)
            .number(17, state.steps.completed);
        match &state.end {
            None => record,
            Some((_, Ok(response))) => record.map(9, response),
            Some((_, Err(status))) => record.put(5, status.encode()),
        }
    }
}
