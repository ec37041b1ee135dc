//! Autoscaling and automatic image updates.
//!
//! On the leader, each of these settings has a separate job for each service, so a slow node or
//! registry delays no other service. State that must survive a leader change is stored in the
//! service.
//!
//! * `decision`: from loads to a number of replicas. Pure.
//! * `scale`, `follow`: the two loops. `sources`: their queries to nodes and registries.
//! * `notes`: how the loops report to the user.

mod decision;
mod follow;
mod notes;
mod scale;
mod sources;

pub(crate) use sources::Sources;

use crate::context::Context;
use crate::runner::{self, Jobs, Reconciler};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::ServiceId;
use shoal_model::service::automation::Autoscale;
use shoal_model::store::command::ObjectKey;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of tags that are looked up at a time. A new leader looks up all of them.
const LOOKUPS_AT_ONCE_MAX: usize = 8;

/// Runs the jobs whenever this manager leads, until it stops.
pub(crate) async fn run(context: Context, sources: Arc<Sources>) {
    let lead = |term: Context| {
        let supervisor = Supervisor {
            context: term.clone(),
            sources: Arc::clone(&sources),
            lookups: Arc::new(Semaphore::new(LOOKUPS_AT_ONCE_MAX)),
            dirty: BTreeSet::new(),
            scaling: Running::new(),
            following: Running::new(),
        };
        runner::run(term, supervisor).boxed()
    };
    runner::while_leading(&context, lead).await;
}

/// The leader's loop that keeps one job running for each setting.
struct Supervisor {
    context: Context,
    sources: Arc<Sources>,
    lookups: Arc<Semaphore>,
    dirty: BTreeSet<ServiceId>,
    scaling: Running<Autoscale>,
    /// The jobs for automatic image updates. Their setting is the time between two lookups, in
    /// seconds.
    following: Running<u32>,
}

impl Reconciler for Supervisor {
    const NAME: &'static str = "automation";

    fn ignores(&self, change: &Change, _: &State) -> bool {
        !matches!(change.key, ObjectKey::Service(_))
    }

    fn reset(&mut self, state: &State) {
        self.dirty.extend(state.services().map(|service| service.id));
        self.dirty.extend(self.scaling.settings.keys());
        self.dirty.extend(self.following.settings.keys());
    }

    fn note(&mut self, change: &Change, _: &State) {
        if let ObjectKey::Service(id) = change.key {
            self.dirty.insert(id);
        }
    }

    fn plan(&mut self, state: &State, _: Moment, _: &dyn IdSource) -> Pass {
        for id in std::mem::take(&mut self.dirty) {
            let service = state.service(id).filter(|service| !service.pending_delete);
            let spec = service.map(|service| &service.spec);
            let autoscale = spec.and_then(|spec| spec.autoscaled_replicas().and(spec.autoscale));
            self.scaling.set(id, autoscale, |settings| {
                scale::run(self.context.clone(), Arc::clone(&self.sources), id, settings).boxed()
            });
            self.following.set(id, spec.and_then(|spec| spec.follow_image_s), |seconds| {
                let period = Duration::from_secs(seconds.into());
                let lookups = Arc::clone(&self.lookups);
                follow::run(self.context.clone(), Arc::clone(&self.sources), lookups, id, period)
                    .boxed()
            });
        }
        Pass::default()
    }
}

/// The jobs of one kind, each with the setting that it was started for. They never end by
/// themselves.
struct Running<T> {
    settings: BTreeMap<ServiceId, T>,
    jobs: Jobs<ServiceId, ()>,
}

impl<T: Copy + PartialEq> Running<T> {
    fn new() -> Self {
        Self { settings: BTreeMap::new(), jobs: Jobs::default() }
    }

    /// Aborts the service's job if its setting has changed, and starts one for the `wanted`
    /// setting.
    fn set(
        &mut self,
        id: ServiceId,
        wanted: Option<T>,
        start: impl FnOnce(T) -> BoxFuture<'static, ()>,
    ) {
        let Some(wanted) = wanted else {
            self.settings.remove(&id);
            self.jobs.abort(id);
            return;
        };
        if self.settings.insert(id, wanted) != Some(wanted) {
            self.jobs.start(id, start(wanted));
        }
    }
}
