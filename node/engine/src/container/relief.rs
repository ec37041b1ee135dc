//! Ends [`Thrashing`] on the machine by killing the process that the kernel would kill minutes
//! later. By then the node would have lost its lease, and its database would have been fenced.
//!
//! It never kills a process in a task with data, in a plain container, or in a container whose spec
//! sets a negative OOM score adjustment.

use super::kills::GiveWay;
use super::ranking;
use super::supervisor::{All, Supervisor};
use crate::info::ContainerInfo;
use actix::Addr;
use shoal_model::task::priority::Priority;
use shoal_runtime::{Groups, NodeGroup, Thrashing, memory_stall};
use std::time::{Duration, Instant};

const LOOK_PERIOD: Duration = Duration::from_secs(1);
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(10);

/// Watches for memory thrashing for as long as the engine runs, provided that the kernel measures
/// stalls.
pub(crate) async fn watch(supervisor: Addr<Supervisor>, node: NodeGroup) {
    let mut last = (memory_stall(), Instant::now());
    while supervisor.connected() {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        let (before, since) = std::mem::replace(&mut last, (memory_stall(), Instant::now()));
        let Some((now, before)) = last.0.zip(before) else { continue };
        let span = since.elapsed().max(LOOK_PERIOD);
        if let Some(thrashing) = Thrashing::detect(now.saturating_sub(before), span, &node)
            && relieve(&supervisor, &node, thrashing).await.is_some()
        {
            // The killed process takes a moment to free its memory. The pause keeps a second
            // process from being killed meanwhile.
            tokio::time::sleep(LOOK_PERIOD).await;
            last = (memory_stall(), Instant::now());
        }
    }
}

/// Requests that one process be killed to end the thrashing. Returns `None` if no kill is needed.
async fn relieve(
    supervisor: &Addr<Supervisor>,
    node: &NodeGroup,
    thrashing: Thrashing,
) -> Option<()> {
    let entries = supervisor.send(All).await.ok()?;
    let infos: Vec<_> = entries.iter().map(|entry| entry.info()).collect();
    let choice = shoal_spawn::spawn_blocking(move || {
        let numbered = infos.iter().enumerate();
        let candidates: Vec<_> =
            numbered.filter_map(|(index, info)| Some((index, candidate(info)?))).collect();
        thrashing.victim(&candidates)
    });
    // The shortage is checked again, because the kernel may have killed the memory hog meanwhile,
    // and the chosen victim is then a healthy task.
    let (index, pid) = choice.await.ok()?.filter(|_| node.memory_with_swap().is_short())?;
    // A request that has timed out is dropped, so that no actor receives a stale pid.
    let request = entries.get(index)?.address.send(GiveWay { pid });
    tokio::time::timeout(REQUEST_WAIT_MAX, request).await.ok()?.ok()
}

fn candidate(info: &ContainerInfo) -> Option<Groups> {
    let gives_way = info.rank()? < Priority::WithData && info.config.host.oom_score_adj >= 0;
    gives_way.then(|| ranking::groups(info))?
}
