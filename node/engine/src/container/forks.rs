//! Reports the containers that have reached a process limit. It also kills a container to free pids
//! when a few containers have exhausted a limit that they share with others.
//!
//! Files are read directly on the watcher's thread, because a node that has run out of pids can't
//! start another thread.

use super::lifecycle::ExplainStop;
use super::ranking;
use super::supervisor::{All, Entry, Supervisor};
use crate::event::Event;
use crate::event::bus::{self, EventBus};
use crate::info::ContainerInfo;
use actix::Addr;
use shoal_model::task::priority::{Priority, Shortage};
use shoal_model::{ContainerId, Timestamp};
use shoal_runtime::{Groups, NodeGroup};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const LOOK_PERIOD: Duration = Duration::from_secs(2);

/// The interval between container scans while the node has so few processes that only a low
/// `--limit-pids` can have been reached.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

/// A container with less than this fraction of the node's processes (one divided by this number) is
/// not considered the cause.
const SHARE_DIVISOR: u64 = 10;

/// A container whose process count has reached no new peak for this long is considered steady, and
/// so not the cause of a shortage.
const STEADY_AFTER: Duration = Duration::from_secs(120);

const KILL_REASON: &str = "killed because it exhausted the process and thread limit that it shares \
     with other containers: start fewer processes, or set `--limit-pids`";

/// The results of the last scan.
#[derive(Default)]
struct Known {
    /// The known runs, keyed by container id and the pid of the first process, which together
    /// identify one run.
    runs: BTreeMap<(ContainerId, u32), Holder>,
    /// The number of refused forks counted in the cgroup that the tasks without data share.
    /// Depending on its version, the kernel counts a refused fork either in the cgroup that forked,
    /// or in the cgroup whose limit was reached.
    joint_refusals: u64,
}

/// A running container's use of processes, for choosing which container to kill.
#[derive(Debug, Clone, Copy, Default)]
struct Holder {
    processes: u64,
    refusals: u64,
    is_at_own_bound: bool,
    /// Whether the container may be killed to free pids. It is false for tasks with data, plain
    /// containers, and any container that sets its own process limit.
    gives_way: bool,
    peak: Peak,
}

/// The highest process count of a run. Peaks are ordered by time, and then by how much they rose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Peak {
    at: Timestamp,
    /// How many more processes this peak has than the previous peak.
    rise: u64,
    processes: u64,
}

/// Watches the containers' process counts for as long as the engine runs.
pub(crate) async fn watch(supervisor: Addr<Supervisor>, node: NodeGroup, events: Addr<EventBus>) {
    let mut known = Known::default();
    let mut scanned_at = Instant::now();
    while supervisor.connected() {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        if node.processes().are_few() && scanned_at.elapsed() < QUIET_PERIOD {
            continue;
        }
        scanned_at = Instant::now();
        let Ok(entries) = supervisor.send(All).await else { return };
        for event in scan(entries, &node, &mut known).await {
            bus::publish(&events, event).await;
        }
    }
}

/// Updates `known`, kills a container to free pids if necessary, and returns the events to report.
async fn scan(entries: Vec<Entry>, node: &NodeGroup, known: &mut Known) -> Vec<Event> {
    let (before, now) = (std::mem::take(known), crate::clock::now());
    let joint = node.without_data();
    known.joint_refusals = joint.refused_forks();
    let mut is_member_refused = known.joint_refusals > before.joint_refusals;
    let (mut events, mut running) = (Vec::new(), Vec::new());
    for entry in entries {
        let info = entry.info();
        let Some(groups) = ranking::groups(&info) else { continue };
        let run = (info.id, info.state.pid);
        let old = before.runs.get(&run).copied();
        let holder = Holder::read(&info, &groups, old, now);
        let old_refusals = old.map_or(0, |old| old.refusals);
        is_member_refused |= holder.refusals > old_refusals && groups.are_below(&joint);
        if holder.refusals > 0 && old_refusals == 0 && info.rank().is_some() {
            events.push(refusal(&info, holder));
        }
        known.runs.insert(run, holder);
        running.push((entry, groups, holder));
        tokio::task::yield_now().await;
    }
    let on_node = node.processes();
    if on_node.are_nearly_gone() {
        events.extend(end_culprit(&running, on_node.limit, now).await);
    } else if is_member_refused && joint.processes().are_nearly_gone() {
        running.retain(|(_, groups, _)| groups.are_below(&joint));
        events.extend(end_culprit(&running, on_node.limit, now).await);
    }
    events
}

fn refusal(info: &ContainerInfo, holder: Holder) -> Event {
    tracing::warn!(container_id = %info.id, "a container has reached a process limit");
    let shortage = if holder.is_at_own_bound { Shortage::Limit } else { Shortage::Unknown };
    info.event("fork_refused").with(Shortage::ATTRIBUTE, shortage.as_str())
}

/// Kills all processes of the container that `culprit` picks. If only some of its workers were
/// killed, the container would be broken but still look healthy.
async fn end_culprit(
    running: &[(Entry, Groups, Holder)],
    node_limit: u64,
    now: Timestamp,
) -> Option<Event> {
    let holders: Vec<_> = running.iter().map(|(_, _, holder)| *holder).collect();
    let (entry, groups, _) = running.get(culprit(&holders, node_limit, now)?)?;
    let explaining = entry.address.send(ExplainStop(KILL_REASON));
    // The container is killed even if its actor is too busy to record the reason in time.
    if let Ok(answer) = tokio::time::timeout(LOOK_PERIOD, explaining).await {
        answer.ok()?.ok()?;
    }
    groups.kill_processes();
    tracing::warn!(container_id = %entry.id, "killed a container that ran too many processes");
    Some(entry.info().event("out_of_processes"))
}

/// Returns the index of the container to kill: among the containers with many processes, the one
/// that has grown most recently. Returns `None` if an exempt container has more processes than all
/// killable containers together. That container is then the cause, and would only use up the pids
/// that a kill frees.
fn culprit(holders: &[Holder], node_limit: u64, now: Timestamp) -> Option<usize> {
    let candidates = holders.iter().enumerate().filter(|(_, it)| it.gives_way);
    let together: u64 = candidates.clone().map(|(_, it)| it.processes).sum();
    let (index, _) = candidates
        .filter(|(_, it)| it.processes >= node_limit / SHARE_DIVISOR && it.is_growing(now))
        .max_by_key(|(_, it)| (it.is_held_back(), it.peak))?;
    holders.iter().all(|it| it.processes <= together).then_some(index)
}

impl Holder {
    /// Reads a container's process counts. The processes found at a run's first scan are treated as
    /// having existed since the run started.
    fn read(info: &ContainerInfo, groups: &Groups, old: Option<Self>, now: Timestamp) -> Self {
        let (refusals, own) = (groups.refused_forks(), groups.processes());
        let at = if old.is_some() { now } else { info.state.started_at.unwrap_or(now) };
        let old_peak = old.unwrap_or_default().peak;
        let rise = own.used.saturating_sub(old_peak.processes);
        Self {
            processes: own.used,
            refusals,
            is_at_own_bound: own.are_at_limit(),
            gives_way: info.rank().is_some_and(|rank| rank < Priority::WithData)
                && info.config.host.resources.pids_limit == 0,
            peak: if rise > 0 { Peak { at, rise, processes: own.used } } else { old_peak },
        }
    }

    /// Returns whether the process count has grown recently, or is held back only by the
    /// container's own limit.
    fn is_growing(self, now: Timestamp) -> bool {
        now.since(self.peak.at) < STEADY_AFTER || self.is_held_back()
    }

    /// Returns whether the container tries to create more processes than its own limit allows. Such
    /// a container is killed before one that is merely growing, which may be a healthy task that is
    /// starting.
    const fn is_held_back(self) -> bool {
        self.is_at_own_bound && self.refusals > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_task_that_grows_is_killed() {
        let second = |number| Timestamp::default().plus(Duration::from_secs(number));
        // Each task is given as its process count, and the time of its peak in seconds.
        for (case, spared, [one, other], expected) in [
            ("two forkers", 20, [(300, 900), (400, 900)], Some(2)),
            ("a forker beside a larger task", 20, [(330, 890), (170, 900)], Some(2)),
            ("a small forker beside a steady task", 20, [(330, 0), (50, 900)], None),
            ("a busy database", 350, [(300, 900), (250, 0)], Some(1)),
            ("a hog that is spared", 750, [(150, 900), (10, 900)], None),
        ] {
            let mut holders = vec![Holder { processes: spared, ..Holder::default() }];
            for (processes, at) in [one, other] {
                let peak = Peak { at: second(at), rise: processes, processes };
                holders.push(Holder { processes, peak, gives_way: true, ..Holder::default() });
            }
            assert_eq!(culprit(&holders, 1_000, second(900)), expected, "{case}");
        }
    }

    #[test]
    fn a_forker_at_its_bound_goes_before_a_task_that_starts() {
        let usual = Holder { processes: 300, refusals: 1, gives_way: true, ..Holder::default() };
        let peak = Peak { at: Timestamp(1), rise: 300, processes: 300 };
        let holders = [Holder { is_at_own_bound: true, ..usual }, Holder { peak, ..usual }];
        assert_eq!(culprit(&holders, 1_000, peak.at), Some(0));
    }
}
