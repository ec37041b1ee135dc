//! Changes services without a user: scales them by their load, and follows the tags of their images.
//!
//! Each such setting of a service has a loop of its own on the leader, so a slow node or registry delays no other
//! service, and a cluster without these settings has no timer. What must outlive a leader is in the service.
//!
//! * `decision`: from loads to a number of replicas. Pure.
//! * `scale`, `follow`: the two loops. `sources`: what they ask of nodes and registries.
//! * `notes`: how they tell the user.

mod decision;
mod follow;
mod notes;
mod scale;
mod sources;

pub use sources::Registries;
pub(crate) use sources::Sources;

use crate::context::Context;
use crate::store::{State, WatchItem};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::ServiceId;
use shoal_model::automation::Autoscale;
use shoal_model::command::ObjectKey;
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Tags that are looked up at a time. A new leader looks up all of them.
const LOOKUPS_AT_ONCE_MAX: usize = 8;

/// Runs the loops whenever this manager leads, until it stops.
pub(crate) async fn run(context: Context, sources: Arc<Sources>) {
    let mut leadership = context.consensus.leadership();
    loop {
        let leads = leadership.borrow_and_update().is_leader();
        tokio::select! {
            () = lead(&context, &sources), if leads => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = context.cancel.cancelled() => return,
        }
    }
}

/// Keeps one loop running for each setting, until the store closes.
async fn lead(context: &Context, sources: &Arc<Sources>) {
    let mut watcher = context.store.watch();
    let mut loops = Loops {
        context,
        sources,
        lookups: Arc::new(Semaphore::new(LOOKUPS_AT_ONCE_MAX)),
        scaling: BTreeMap::new(),
        following: BTreeMap::new(),
    };
    let mut next = Some(WatchItem::Resync);
    while let Some(item) = next {
        let state = context.store.view();
        let ids: Vec<_> = match item {
            WatchItem::Resync => {
                let known = loops.scaling.keys().chain(loops.following.keys()).copied();
                known.chain(state.services().map(|service| service.id)).collect()
            }
            WatchItem::Changes(batch) => {
                let id = |key| if let ObjectKey::Service(id) = key { Some(id) } else { None };
                batch.changes.iter().filter_map(|change| id(change.key)).collect()
            }
        };
        ids.into_iter().for_each(|id| loops.review(&state, id));
        drop(state);
        next = watcher.next().await;
    }
}

/// The loops of one kind, each with the setting that it was started for.
type Running<T> = BTreeMap<ServiceId, (T, AbortOnDropHandle<()>)>;

struct Loops<'a> {
    context: &'a Context,
    sources: &'a Arc<Sources>,
    lookups: Arc<Semaphore>,
    scaling: Running<Autoscale>,
    following: Running<u32>,
}

impl Loops<'_> {
    fn review(&mut self, state: &State, id: ServiceId) {
        let spec = state.service(id).filter(|it| !it.pending_delete).map(|it| &it.spec);
        let (context, sources) = (self.context, self.sources);
        let settings = spec.and_then(|it| it.autoscaled_replicas().and(it.autoscale));
        keep(&mut self.scaling, id, settings, |settings| {
            scale::run(context.clone(), Arc::clone(sources), id, settings).boxed()
        });
        let lookups = &self.lookups;
        keep(&mut self.following, id, spec.and_then(|it| it.follow_image_s), |seconds| {
            let (period, lookups) = (Duration::from_secs(seconds.into()), Arc::clone(lookups));
            follow::run(context.clone(), Arc::clone(sources), lookups, id, period).boxed()
        });
    }
}

/// Ends the service's loop if its setting has changed, and starts one for the `wanted` setting.
fn keep<T: Copy + PartialEq>(
    running: &mut Running<T>,
    id: ServiceId,
    wanted: Option<T>,
    start: impl FnOnce(T) -> BoxFuture<'static, ()>,
) {
    match wanted {
        None => drop(running.remove(&id)),
        Some(wanted) if running.get(&id).is_some_and(|(setting, _)| *setting == wanted) => {}
        Some(wanted) => {
            let handle = AbortOnDropHandle::new(shoal_spawn::spawn(start(wanted)));
            running.insert(id, (wanted, handle));
        }
    }
}
