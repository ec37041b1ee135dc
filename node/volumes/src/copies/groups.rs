//! Runs one replication job for each consistency group whose primary is this node.

use super::holder;
use crate::context::Context;
use crate::holdings::Holdings;
use shoal_model::VolumeId;
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use tokio_util::sync::CancellationToken;

/// A job, and the volumes that it was started for.
struct Job {
    members: Vec<Context>,
    stop: CancellationToken,
    task: AbortOnDropHandle<Option<()>>,
}

/// Keeps the standby copies up to date for all volumes whose primary is this node, until the future
/// is dropped.
pub(crate) async fn send(holdings: Holdings) {
    let mut held = holdings.watch();
    let mut jobs = Vec::<Job>::new();
    loop {
        let mut wanted = groups(held.borrow_and_update().values());
        let mut kept = Vec::new();
        for job in jobs {
            match wanted.iter().position(|members| is_same(members, &job.members)) {
                Some(place) => {
                    wanted.swap_remove(place);
                    kept.push(job);
                }
                // The old job is awaited, so that it is no longer working on the snapshots when its
                // successor starts.
                None => {
                    job.stop.cancel();
                    drop(job.task.await);
                }
            }
        }
        jobs = kept;
        for members in wanted {
            let stop = CancellationToken::new();
            let copying = stop.clone().run_until_cancelled_owned(holder::run(members.clone()));
            jobs.push(Job {
                members,
                stop,
                task: AbortOnDropHandle::new(shoal_spawn::spawn(copying)),
            });
        }
        if held.changed().await.is_err() {
            return;
        }
    }
}

/// Groups the volumes for replication. Volumes of one consistency group that have standby copies
/// enabled are replicated together. Every other volume forms a group of its own.
fn groups<'a>(held: impl Iterator<Item = &'a Context>) -> Vec<Vec<Context>> {
    let mut groups: BTreeMap<(bool, VolumeId), Vec<Context>> = BTreeMap::new();
    for context in held {
        let order = context.order.borrow();
        let volume = &order.volume;
        let has_copies = volume.policy.copies.is_some();
        let others = volume.status.together.iter().filter(|_| has_copies);
        let first = others.fold(volume.id, |first, other| first.min(*other));
        groups.entry((has_copies, first)).or_default().push(context.clone());
    }
    groups.into_values().collect()
}

fn is_same(one: &[Context], other: &[Context]) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|(one, other)| one.order.same_channel(&other.order))
}
