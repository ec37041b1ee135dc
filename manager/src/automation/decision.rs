//! Computes a service's replica count from its tasks' loads. Pure: the time is an argument.
//!
//! The formula is the one that Kubernetes uses: the replicas needed are the total usage divided by
//! the target per replica. A task without a measurement counts as idle when scaling up, and as
//! exactly on target when scaling down, so it causes neither.
//!
//! Unlike CPU, each task needs some memory even without load. Adding tasks doesn't reduce that
//! baseline.

use shoal_model::primitives::resources::ResourceRequirements;
use shoal_model::service::automation::{Autoscale, TaskLoad};
use std::collections::VecDeque;
use std::time::Duration;

/// The replica count doesn't change while usage is within this percentage of its target.
const TOLERANCE_PERCENT: u128 = 10;

/// The usage of a task on a worker node is capped at this multiple of the target, unless a task on
/// another node is equally busy.
const UNCONFIRMED_FACTOR_MAX: u64 = 2;

/// A task that uses less than this does no work that another replica could take over. 1,000 is one
/// CPU.
const IDLE_MILLI_CPUS: u64 = 20;

/// The loads that one node has reported, of tasks that serve and have warmed up.
#[derive(Debug, Clone, Default)]
pub(super) struct Report {
    pub(super) is_manager: bool,
    pub(super) loads: Vec<TaskLoad>,
    /// The node has also reported a load that was partly measured during a warm-up.
    pub(super) has_early_load: bool,
}

/// The inputs of one autoscaling decision for a service.
pub(super) struct Round<'a> {
    /// The time of the round, by a monotonic clock.
    pub(super) at: Duration,
    pub(super) replicas: u64,
    pub(super) spec_version: u64,
    pub(super) resources: &'a ResourceRequirements,
    pub(super) reports: &'a [Report],
    /// An update is in progress, so the current load doesn't predict the load after it.
    pub(super) is_updating: bool,
}

/// A new number of replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scale {
    pub(super) replicas: u64,
    pub(super) reason: String,
}

/// Computes one service's replica count, and remembers the counts that it recently needed.
pub(super) struct Scaler {
    settings: Autoscale,
    /// The numbers of replicas that were needed within the delay for scaling down, each with its
    /// time. An entry is dropped once a later one is at least as high, so the first is the highest.
    /// Empty before the first round.
    needs: VecDeque<(Duration, u64)>,
    /// A version of the task spec, and the lowest memory usage of any task since that version was
    /// deployed.
    least_memory: Option<(u64, u64)>,
    is_memory_target_too_low: bool,
}

/// The usage of one resource, and the replica count that it requires.
struct Demand {
    name: &'static str,
    /// The mean usage that the nodes have reported, in percent.
    percent: u128,
    target_percent: u8,
    /// The target usage per task.
    target: u128,
    replicas: u64,
}

/// How a resource is measured.
struct Resource {
    name: &'static str,
    read: fn(&TaskLoad) -> u64,
    /// Whether an extra task, such as a canary, only takes over part of the replicas' usage instead
    /// of adding to it.
    is_shared_out: bool,
}

const CPU: Resource = Resource {
    name: "CPU",
    read: |load| load.milli_cpus.saturating_mul(1_000_000),
    is_shared_out: true,
};
const MEMORY: Resource =
    Resource { name: "memory", read: |load| load.memory_bytes, is_shared_out: false };

impl Scaler {
    pub(super) const fn new(settings: Autoscale) -> Self {
        Self {
            settings,
            needs: VecDeque::new(),
            least_memory: None,
            is_memory_target_too_low: false,
        }
    }

    /// Whether the last round found more memory in use than the target, and no number of replicas
    /// would change that.
    pub(super) const fn is_memory_target_too_low(&self) -> bool {
        self.is_memory_target_too_low
    }

    /// Returns the new replica count that this round requires, if it should change.
    pub(super) fn decide(&mut self, round: &Round<'_>) -> Option<Scale> {
        let (present, Autoscale { min, max, .. }) = (round.replicas, self.settings);
        let [cpu, memory] = demands(&self.settings, round);
        self.is_memory_target_too_low = false;
        let memory = memory.map(|demand| self.without_futile_rise(demand, round));
        let demand = cpu.into_iter().chain(memory).max_by_key(|demand| demand.replicas);
        let mut need = demand.as_ref().map_or(present, |demand| demand.replicas);
        // Don't scale down during an update, or in the first round. A new leader doesn't know the
        // earlier load, so it also waits for the whole scale-down delay.
        if round.is_updating || self.needs.is_empty() {
            need = need.max(present);
        }
        let highest = self.remember(round.at, need);
        let replicas = self.settings.nearest(need.max(highest.min(present)));
        if replicas == present {
            return None;
        }
        let why = match demand.filter(|_| (min..=max).contains(&present)) {
            None => format!("the range is {min}-{max}"),
            Some(Demand { name, percent, target_percent, .. }) => {
                let rest = match self.settings.down_delay() {
                    _ if need > max => {
                        format!("; {need} replicas would be needed, but the range is {min}-{max}")
                    }
                    _ if replicas > present => String::new(),
                    delay => format!("; no more replicas were needed for {} s", delay.as_secs()),
                };
                format!("{name} is at {percent}%, and the target is {target_percent}%{rest}")
            }
        };
        Some(Scale { replicas, reason: format!("scaled from {present} to {replicas}: {why}") })
    }

    /// Suppresses scaling up for memory if the tasks are idle and were never below the memory
    /// target. Such tasks would all be above the target at any replica count.
    fn without_futile_rise(&mut self, demand: Demand, round: &Round<'_>) -> Demand {
        let loads = || round.reports.iter().flat_map(|report| &report.loads);
        let earlier = self.least_memory.filter(|(version, _)| *version == round.spec_version);
        let measured = loads().map(|load| load.memory_bytes);
        let least = measured.chain(earlier.map(|(_, bytes)| bytes)).min().unwrap_or(0);
        // Don't remember the minimum during an update, because the measurements then include tasks
        // of the earlier version.
        self.least_memory = (!round.is_updating).then_some((round.spec_version, least));
        self.is_memory_target_too_low = demand.replicas > round.replicas
            && u128::from(least) > demand.target
            && loads().all(|load| load.milli_cpus < IDLE_MILLI_CPUS);
        let replicas = if self.is_memory_target_too_low { round.replicas } else { demand.replicas };
        Demand { replicas, ..demand }
    }

    /// Records a needed replica count, and returns the highest one within the scale-down delay.
    fn remember(&mut self, at: Duration, need: u64) -> u64 {
        let delay = self.settings.down_delay();
        self.needs.retain(|&(then, earlier)| earlier > need && at.saturating_sub(then) < delay);
        self.needs.push_back((at, need));
        self.needs.front().map_or(need, |&(_, highest)| highest)
    }
}

/// Returns the demands for CPU and for memory. A demand is `None` if the resource has no target or
/// no measurements.
fn demands(settings: &Autoscale, round: &Round<'_>) -> [Option<Demand>; 2] {
    let ResourceRequirements { limits, reservations, .. } = round.resources;
    let first =
        |amounts: [i64; 2]| amounts.into_iter().find(|amount| *amount > 0).map(i64::unsigned_abs);
    let nano_cpus = first([limits.nano_cpus, reservations.nano_cpus]).unwrap_or(1_000_000_000);
    let bytes = first([limits.memory_bytes, reservations.memory_bytes]);
    let cpu = settings.cpu_target().and_then(|target| demand(&CPU, target, nano_cpus, round));
    let memory = settings.memory_percent.zip(bytes);
    [cpu, memory.and_then(|(target, bytes)| demand(&MEMORY, target, bytes, round))]
}

/// Computes the demand for one resource. `whole` is the amount that counts as 100% for one task, in
/// the resource's unit.
fn demand(
    resource: &Resource,
    target_percent: u8,
    whole: u64,
    round: &Round<'_>,
) -> Option<Demand> {
    let Resource { name, read, is_shared_out } = *resource;
    let target = (whole.saturating_mul(target_percent.into()) / 100).max(1);
    let mut peaks: Vec<_> = round
        .reports
        .iter()
        .filter_map(|report| Some((report.loads.iter().map(read).max()?, report.is_manager)))
        .collect();
    peaks.sort_unstable_by(|a, b| b.cmp(a));
    // A worker's load must be confirmed by another node. Only the busiest node can exceed the peak
    // of the second busiest, so one bound serves for all nodes.
    let confirmed = match peaks[..] {
        [] => return None,
        [(peak, true), ..] | [_, (peak, _), ..] => peak,
        [(_, false)] => 0,
    };
    let most = confirmed.max(target.saturating_mul(UNCONFIRMED_FACTOR_MAX));
    let uses = || round.reports.iter().flat_map(|report| &report.loads).map(read);
    let measured = uses().count() as u128;
    let reported = uses().map(u128::from).sum::<u128>();
    let total: u128 = uses().map(|used| u128::from(used.min(most))).sum();
    let present = u128::from(round.replicas);
    let total =
        if is_shared_out || measured <= present { total } else { total * present / measured };
    let target = u128::from(target);
    let room = present * target;
    let assumed = total + present.saturating_sub(measured) * target;
    let replicas = if total * 100 > room * (100 + TOLERANCE_PERCENT) {
        total.div_ceil(target)
    } else if assumed * 100 < room * (100 - TOLERANCE_PERCENT) {
        assumed.div_ceil(target)
    } else {
        present
    };
    Some(Demand {
        name,
        percent: reported * 100 / (measured * u128::from(whole)),
        target_percent,
        target,
        replicas: replicas.try_into().unwrap_or(u64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: Autoscale = Autoscale {
        min: 2,
        max: 20,
        cpu_percent: Some(50),
        memory_percent: None,
        down_delay_ms: Some(0),
        warm_up_ms: None,
    };

    /// Parses node reports, which are separated by `|`. A manager's report begins with `M`. Each
    /// word is one task's CPU usage in percent, optionally followed by `/` and its memory in MiB.
    fn reports(text: &str) -> Vec<Report> {
        let load = |word: &str| {
            let (cpu, memory) = word.split_once('/').unwrap_or((word, "0"));
            let [cpu, memory]: [u64; 2] = [cpu, memory].map(|it| it.parse().unwrap());
            TaskLoad {
                milli_cpus: cpu.saturating_mul(10),
                memory_bytes: memory << 20,
                began_ms_ago: 0,
            }
        };
        let report = |node: &str| Report {
            is_manager: node.starts_with('M'),
            loads: node.trim_start_matches('M').split_whitespace().map(load).collect(),
            has_early_load: false,
        };
        text.split('|').map(report).collect()
    }

    /// The decision of a scaler that has seen the same round before.
    fn decided(settings: Autoscale, replicas: u64, text: &str, is_updating: bool) -> Option<Scale> {
        let mut resources = ResourceRequirements::default();
        (resources.limits.memory_bytes, resources.reservations.memory_bytes) =
            (100 << 20, 10 << 20);
        let at = Duration::ZERO;
        let reports = reports(text);
        let round = Round {
            at,
            replicas,
            spec_version: 1,
            resources: &resources,
            reports: &reports,
            is_updating,
        };
        let mut scaler = Scaler::new(settings);
        scaler.decide(&round);
        scaler.decide(&round)
    }

    #[track_caller]
    fn check(settings: Autoscale, replicas: u64, text: &str, expected: u64) {
        let scale = decided(settings, replicas, text, false);
        assert_eq!(scale.map_or(replicas, |it| it.replicas), expected, "{text}");
    }

    #[test]
    fn the_count_is_the_total_use_over_the_target_unless_that_is_near() {
        check(RANGE, 2, "100|100", 4);
        check(RANGE, 2, "300|300", 12);
        check(RANGE, 2, "900|900", 20);
        check(RANGE, 2, "55|55", 2);
        check(RANGE, 2, "56|55", 3);
        check(RANGE, 10, "45 45 45 45 45|45 45 45 45 45", 10);
        check(RANGE, 4, "30 30|30 30", 3);
        check(RANGE, 4, "0 0|0 0", 2);
    }

    #[test]
    fn tasks_without_a_measurement_cause_neither_a_rise_nor_a_fall() {
        check(RANGE, 6, "", 6);
        check(RANGE, 4, "100|100", 4);
        check(RANGE, 6, "0 0", 4);
        // Just after scaling up, the new tasks are still starting and the old ones are as busy as
        // before. The count must not rise again.
        check(RANGE, 12, "300|300", 12);
    }

    #[test]
    fn a_worker_can_at_most_double_the_weight_of_its_own_tasks() {
        let lie = u64::MAX;
        check(RANGE, 3, &format!("50|50|{lie}"), 4);
        check(RANGE, 2, &format!("{lie} {lie}"), 4);
        check(RANGE, 3, "50|50|0", 2);
        check(RANGE, 2, "M300 300", 12);
        check(RANGE, 2, &format!("M300|{lie}"), 12);
        check(RANGE, 2, &format!("{lie}|{lie}"), 20);
    }

    #[test]
    fn the_resource_that_needs_more_decides() {
        let both = Autoscale { memory_percent: Some(80), ..RANGE };
        check(both, 4, "10/100 10/100|10/100 10/100", 5);
        check(both, 4, "10/80 10/80|10/80 10/80", 4);
        check(both, 2, "100/1|100/1", 4);
        check(Autoscale { cpu_percent: None, ..both }, 2, "100/1|100/1", 2);
        check(Autoscale { cpu_percent: None, ..RANGE }, 2, "105|105", 3);
    }

    const BY_MEMORY: Autoscale = Autoscale { cpu_percent: None, memory_percent: Some(70), ..RANGE };

    #[test]
    fn the_memory_of_a_canary_or_of_a_task_that_starts_first_is_no_load() {
        check(BY_MEMORY, 2, "9/65 9/65|9/65 9/65", 2);
        check(BY_MEMORY, 2, "9/95 9/95|9/95", 3);
        check(RANGE, 2, "50 50|50", 3);
    }

    #[test]
    fn idle_tasks_get_no_more_replicas_for_memory_that_they_have_always_needed() {
        let mut resources = ResourceRequirements::default();
        resources.limits.memory_bytes = 100 << 20;
        let mut scaler = Scaler::new(BY_MEMORY);
        let mut decide = |spec_version, text: &str| {
            let reports = &reports(text);
            let round = Round {
                at: Duration::ZERO,
                replicas: 2,
                spec_version,
                resources: &resources,
                reports,
                is_updating: false,
            };
            let replicas = scaler.decide(&round).map_or(2, |scale| scale.replicas);
            (replicas, scaler.is_memory_target_too_low())
        };
        assert_eq!(decide(1, "0/90|1/90"), (2, true));
        assert_eq!(decide(1, "0/90|30/90"), (3, false));
        // Idle tasks that were once below the memory target do scale up: open connections use
        // memory but no CPU.
        assert_eq!(decide(2, "0/20|0/20"), (2, false));
        assert_eq!(decide(2, "0/90|0/90"), (3, false));
        assert_eq!(decide(3, "0/90|0/90"), (2, true));
    }

    #[test]
    fn an_update_lets_the_count_rise_but_not_fall() {
        assert_eq!(decided(RANGE, 4, "0 0|0 0", true), None);
        assert_eq!(decided(RANGE, 2, "100|100", true).unwrap().replicas, 4);
    }

    #[test]
    fn each_change_has_its_reason() {
        for (replicas, text, reason) in [
            (2, "90|110", "2 to 4: CPU is at 100%, and the target is 50%"),
            (
                2,
                "600|600",
                "2 to 20: CPU is at 600%, and the target is 50%; 24 replicas would be needed, but \
                 the range is 2-20",
            ),
            (
                3,
                "9|9|9",
                "3 to 2: CPU is at 9%, and the target is 50%; no more replicas were needed for 0 s",
            ),
            (30, "", "30 to 20: the range is 2-20"),
        ] {
            let scale = decided(RANGE, replicas, text, false).unwrap();
            assert_eq!(scale.reason, format!("scaled from {reason}"));
        }
    }

    /// Replays a recording of the total load in percent of a CPU, one number per minute. `-` is a
    /// minute without measurements, and `L` a minute with a leader change. Returns the replica
    /// count after each minute.
    fn replay(replicas: u64, recording: &str) -> String {
        let settings = Autoscale { down_delay_ms: None, ..RANGE };
        let (mut scaler, mut replicas, mut counts) = (Scaler::new(settings), replicas, Vec::new());
        for (minute, word) in (0..).zip(recording.split_whitespace()) {
            if word == "L" {
                scaler = Scaler::new(settings);
            }
            let each = word.parse::<u64>().map(|total| format!("{}|", total / replicas));
            let reports = reports(&each.unwrap_or_default().repeat(replicas as usize));
            let at = Duration::from_secs(minute * 60);
            let resources = &Default::default();
            let round = Round {
                at,
                replicas,
                spec_version: 1,
                resources,
                reports: &reports,
                is_updating: false,
            };
            replicas = scaler.decide(&round).map_or(replicas, |scale| scale.replicas);
            counts.push(replicas.to_string());
        }
        counts.join(" ")
    }

    #[test]
    fn the_count_rises_at_once_and_falls_to_the_highest_need_of_five_minutes() {
        assert_eq!(replay(2, "60 400 60 200 60 60 60 60 60 60"), "2 8 8 8 8 8 4 4 2 2");
    }

    #[test]
    fn a_load_that_swings_moves_the_count_once() {
        assert_eq!(replay(2, "300 20 300 20 20 290 20 310 20 20"), "6 6 6 6 6 6 6 6 6 6");
    }

    #[test]
    fn a_gap_in_the_measurements_or_a_new_leader_starts_the_delay_again() {
        assert_eq!(replay(8, "0 0 0 0 0 0"), "8 8 8 8 8 2");
        assert_eq!(replay(8, "0 0 0 - 0 0 0 0 0"), "8 8 8 8 8 8 8 8 2");
        assert_eq!(replay(8, "0 0 0 L 0 0 0 0 0"), "8 8 8 8 8 8 8 8 2");
        assert_eq!(replay(8, "- - - - - - -"), "8 8 8 8 8 8 8");
    }
}
