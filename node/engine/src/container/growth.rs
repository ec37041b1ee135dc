//! Among tasks of equal priority, the one whose memory has been growing is killed first.
//!
//! The kernel's OOM killer compares individual processes, so an application that leaks many small
//! workers would outlive a steady database. The growing task's OOM score is therefore raised just
//! enough for it to be killed before its peers.

use super::ranking;
use super::supervisor::{All, Supervisor};
use crate::info::ContainerInfo;
use actix::Addr;
use shoal_model::ContainerId;
use shoal_model::task::priority::Priority;
use shoal_runtime::{Groups, Memory, NodeGroup, oom_score};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const LOOK_PERIOD: Duration = Duration::from_secs(1);

type Trends = BTreeMap<ContainerId, Trend>;

#[derive(Clone, Copy, Default)]
struct Trend {
    /// The memory that the task needs beyond its reservation.
    excess_bytes: u64,
    /// How much the excess has grown lately. Each scan halves this, and adds the new growth.
    growth_bytes: u64,
}

/// A running task, for comparison with the other tasks of the same priority.
struct Peer {
    groups: Groups,
    first_pid: i32,
    growth_bytes: u64,
}

/// Adjusts the tasks' OOM scores for as long as the engine runs. It scans the tasks whenever the
/// available memory has changed by one step, rather than on a timer. A leak over days is therefore
/// detected like a leak over seconds, and an idle node scans no tasks.
pub(crate) async fn watch(supervisor: Addr<Supervisor>, node: NodeGroup) {
    let mut trends = Trends::new();
    let mut scanned: Option<Memory> = None;
    while supervisor.connected() {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        let memory = node.memory();
        let is_due = scanned.is_none_or(|last| {
            (is_tight(last) || is_tight(memory))
                && last.available_bytes.abs_diff(memory.available_bytes) > step_bytes(memory)
        });
        if is_due {
            let before = scanned.replace(memory).map(|_| std::mem::take(&mut trends));
            let Ok(entries) = supervisor.send(All).await else { return };
            let infos: Vec<_> = entries.iter().map(|entry| entry.info()).collect();
            let surveying =
                shoal_spawn::spawn_blocking(move || scan(&infos, memory, before.as_ref()));
            trends = surveying.await.unwrap_or_default();
        }
    }
}

/// Scores the tasks, and returns their new trends. `before` is `None` at a daemon's first scan.
fn scan(infos: &[Arc<ContainerInfo>], memory: Memory, before: Option<&Trends>) -> Trends {
    let mut trends = Trends::new();
    for rank in [Priority::WithoutData, Priority::WithData] {
        let mut peers = Vec::new();
        for info in infos.iter().filter(|info| info.rank() == Some(rank)) {
            let host = &info.config.host;
            let Some(groups) = ranking::groups(info).filter(|_| host.oom_score_adj == 0) else {
                continue;
            };
            let reserved_bytes = host.resources.memory_reservation_bytes.unsigned_abs();
            let excess_bytes = groups.needed_bytes().saturating_sub(reserved_bytes);
            let old = before.map(|all| all.get(&info.id).copied().unwrap_or_default());
            let growth_bytes = growth(old, excess_bytes);
            trends.insert(info.id, Trend { excess_bytes, growth_bytes });
            peers.push(Peer { groups, first_pid: info.state.pid.cast_signed(), growth_bytes });
        }
        peers.sort_by_key(|peer| peer.growth_bytes);
        if let Some((grower, others)) = peers.split_last() {
            let usual = oom_score::of(rank);
            let raised = (usual + lead(grower, others, memory)).min(oom_score::of(Priority::Chore));
            grower.rescore(usual, raised);
            others.iter().for_each(|other| other.rescore(usual, usual));
        }
    }
    trends
}

/// Returns a task's recent memory growth: half of the old value, plus the new increase. It is zero
/// without an `old` trend, because a task may have been using its memory for months when the daemon
/// starts.
fn growth(old: Option<Trend>, excess_bytes: u64) -> u64 {
    old.map_or(0, |old| old.growth_bytes / 2 + excess_bytes.saturating_sub(old.excess_bytes))
}

/// Returns the OOM score points needed to put the growing task's largest process ahead of all
/// processes of the `others`, with a margin. For the kernel, one point equals a thousandth of the
/// memory.
fn lead(grower: &Peer, others: &[Peer], memory: Memory) -> i32 {
    if !is_tight(memory) || grower.growth_bytes < step_bytes(memory) / 2 {
        return 0;
    }
    let largest = others.iter().map(|other| other.groups.largest_process_bytes()).max();
    let wanted_bytes = largest.map_or(0, |bytes| bytes + memory.margin_bytes());
    let lacking_bytes = wanted_bytes.saturating_sub(grower.groups.largest_process_bytes());
    i32::try_from(lacking_bytes * 1_000 / memory.total_bytes).unwrap_or(0)
}

impl Peer {
    /// Sets the OOM score of the task's processes. The previous score, which an earlier daemon may
    /// have set, is read from the task's first process.
    fn rescore(&self, usual: i32, score: i32) {
        let last = oom_score::read(self.first_pid).unwrap_or(usual);
        if last != usual || score != usual {
            self.groups.score_processes(&[usual, last], score);
        }
    }
}

const fn is_tight(memory: Memory) -> bool {
    memory.available_bytes < memory.total_bytes / 2
}

/// Returns how much the available memory must change to trigger another scan.
fn step_bytes(memory: Memory) -> u64 {
    memory.margin_bytes() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_task_is_not_blamed_after_a_restart_of_the_daemon() {
        assert_eq!(growth(None, 280), 0);
        assert_eq!(growth(Some(Trend::default()), 280), 280);
        assert_eq!(growth(Some(Trend { excess_bytes: 280, growth_bytes: 40 }), 290), 30);
    }
}
