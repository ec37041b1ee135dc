//! Reports the containers that have reached a bound on processes, and frees processes when a few
//! containers have taken all that they share with others.
//!
//! It reads files on its own thread, because a node without processes can start no other.

use super::ranking;
use super::supervisor::{All, Supervisor};
use crate::event::Event;
use crate::event::bus::{self, EventBus};
use crate::info::ContainerInfo;
use actix::Addr;
use shoal_model::ContainerId;
use shoal_model::rank::{Rank, Shortage};
use shoal_runtime::{Groups, NodeGroup};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LOOK_PERIOD: Duration = Duration::from_secs(2);

/// How often the containers are read while the node has so few processes that only a low
/// `--limit-pids` can have been reached.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

/// A container with less than this part of the node's processes is not the cause.
const SHARE_DIVISOR: u64 = 10;

/// The forks that the kernel had refused at the last survey. Depending on its version, it counts
/// them in the group that has forked, or in the one whose bound was reached.
#[derive(Default)]
struct Refusals {
    /// By container and first process, which together name one run.
    of_runs: BTreeMap<(ContainerId, u32), u64>,
    of_joint_group: u64,
}

/// A running container, as the choice of who gives way sees it.
#[derive(Debug, Clone, Copy)]
struct Holder {
    processes: u64,
    /// False for tasks with data, plain containers, and whatever has stated its own bound.
    gives_way: bool,
}

/// Runs for as long as the engine does.
pub(crate) async fn watch(supervisor: Addr<Supervisor>, node: NodeGroup, events: Addr<EventBus>) {
    let mut refusals = Refusals::default();
    let mut surveyed_at = Instant::now();
    while supervisor.connected() {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        if node.processes().are_few() && surveyed_at.elapsed() < QUIET_PERIOD {
            continue;
        }
        surveyed_at = Instant::now();
        let Ok(entries) = supervisor.send(All).await else { return };
        let infos: Vec<_> = entries.iter().map(|entry| entry.info()).collect();
        for event in survey(infos, &node, &mut refusals).await {
            bus::publish(&events, event).await;
        }
    }
}

/// Brings `refusals` up to date, frees processes if need be, and returns what there is to report.
async fn survey(
    infos: Vec<Arc<ContainerInfo>>,
    node: &NodeGroup,
    refusals: &mut Refusals,
) -> Vec<Event> {
    let before = std::mem::take(refusals);
    let joint = node.without_data();
    refusals.of_joint_group = joint.refused_forks();
    let mut is_member_refused = refusals.of_joint_group > before.of_joint_group;
    let (mut events, mut running) = (Vec::new(), Vec::new());
    for info in infos {
        let Some(groups) = ranking::groups(&info) else { continue };
        let (run, count) = ((info.id, info.state.pid), groups.refused_forks());
        let known = before.of_runs.get(&run).copied().unwrap_or(0);
        refusals.of_runs.insert(run, count);
        is_member_refused |= count > known && groups.are_below(&joint);
        if count > 0 && known == 0 && info.rank().is_some() {
            events.push(refusal(&info, &groups));
        }
        running.push((info, groups));
        tokio::task::yield_now().await;
    }
    let on_node = node.processes();
    if on_node.are_nearly_gone() {
        events.extend(halve_culprit(&running, on_node.limit));
    } else if is_member_refused && joint.processes().are_nearly_gone() {
        running.retain(|(_, groups)| groups.are_below(&joint));
        events.extend(halve_culprit(&running, on_node.limit));
    }
    events
}

fn refusal(info: &ContainerInfo, groups: &Groups) -> Event {
    tracing::warn!(container_id = %info.id, "a container has reached a bound on processes");
    let is_at_own_bound = groups.processes().are_nearly_gone();
    let shortage = if is_at_own_bound { Shortage::Limit } else { Shortage::Unknown };
    info.event("fork_refused").with(Shortage::ATTRIBUTE, shortage.as_str())
}

fn halve_culprit(running: &[(Arc<ContainerInfo>, Groups)], node_limit: u64) -> Option<Event> {
    let holders = running.iter().map(|(info, groups)| Holder {
        processes: groups.processes().used,
        gives_way: info.rank().is_some_and(|rank| rank < Rank::WithData)
            && info.config.host.resources.pids_limit == 0,
    });
    let (info, groups) = running.get(culprit(&Vec::from_iter(holders), node_limit)?)?;
    groups.halve_processes().ok()?;
    tracing::warn!(container_id = %info.id, "killed half of a container's processes");
    Some(info.event("out_of_processes"))
}

/// The index of the largest holder that gives way. There is none if a spared one has more than all
/// of those together: that one is the cause then, and would only take what a kill frees.
fn culprit(holders: &[Holder], node_limit: u64) -> Option<usize> {
    let candidates = holders.iter().enumerate().filter(|(_, it)| it.gives_way);
    let together: u64 = candidates.clone().map(|(_, it)| it.processes).sum();
    let (index, largest) = candidates.max_by_key(|(_, it)| it.processes)?;
    let is_cause = largest.processes >= node_limit / SHARE_DIVISOR
        && holders.iter().all(|it| it.processes <= together);
    is_cause.then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_task_loses_processes_for_a_hog_that_is_spared() {
        for (spared, [first, second], expected) in [
            (20, [300, 400], Some(2)),
            (350, [300, 250], Some(1)),
            (750, [150, 10], None),
            (20, [90, 90], None),
        ] {
            let holders = [(spared, false), (first, true), (second, true)]
                .map(|(processes, gives_way)| Holder { processes, gives_way });
            assert_eq!(culprit(&holders, 1_000), expected, "{holders:?}");
        }
    }
}
