//! Turns the kernel's counters into samples. It only reads files and queries no shim, so containers
//! are not affected.

use super::machine;
use super::sample::{Sample, Subject, Values};
use shoal_engine::{ContainerInfo, Counters, Meter, NodeGroup};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::primitives::error::printable;
use shoal_model::{ContainerId, Timestamp};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Recorded names are truncated to this many characters, because an image can set a label to any
/// text.
pub(super) const NAME_CHARS_MAX: usize = 255;

/// Computes samples, and keeps the counters from the previous sample to do so.
pub(super) struct Sampler {
    data_root: PathBuf,
    node: NodeGroup,
    last: Option<Round>,
    /// The runs by container and start time, because each run of a container has separate counters.
    runs: BTreeMap<(ContainerId, Option<Timestamp>), Run>,
}

#[derive(Clone, Copy)]
struct Round {
    instant: Instant,
    time: Timestamp,
    machine: Counters,
}

struct Run {
    subject: Arc<Subject>,
    meter: Meter,
    counters: Option<Counters>,
}

impl Sampler {
    pub(super) const fn new(data_root: PathBuf, node: NodeGroup) -> Self {
        Self { data_root, node, last: None, runs: BTreeMap::new() }
    }

    /// Returns the usage since the previous call, or `None` on the first call. This call blocks.
    pub(super) fn sample(&mut self, running: &[Arc<ContainerInfo>], at_s: u64) -> Option<Sample> {
        let instant = Instant::now();
        let time = SystemTime::now().into();
        let now = Round { instant, time, machine: machine::counters(&self.node) };
        let last = self.last.replace(now);
        let elapsed = last.map_or(Duration::ZERO, |last| instant - last.instant);
        let mut known = std::mem::take(&mut self.runs);
        let mut containers = Vec::new();
        for info in running {
            let key = (info.id, info.state.started_at);
            let is_new = last.is_some_and(|last| key.1 > Some(last.time));
            let Some(mut run) = known.remove(&key).or_else(|| Run::of(info, is_new)) else {
                continue;
            };
            let Some(counters) = run.meter.read() else { continue };
            if run.subject.name != info.name {
                run.subject = subject(info);
            }
            if let Some(before) = run.counters.replace(counters) {
                containers.push((Arc::clone(&run.subject), values(&before, &counters, elapsed)));
            }
            self.runs.insert(key, run);
        }
        let [used, free] = machine::disk_space(&self.data_root).unwrap_or_default();
        let machine = Values {
            disk_bytes: [used, used.saturating_add(free)],
            ..values(&last?.machine, &now.machine, elapsed)
        };
        let period_s = u32::try_from((elapsed.as_millis() + 500) / 1_000).unwrap_or(u32::MAX);
        Some(Sample { at_s, period_s: period_s.max(1), machine, containers })
    }
}

impl Run {
    /// Starts to track a container's run. With `is_new`, its counters start at zero, so all its
    /// usage belongs to this period. An older run needs a first reading as its baseline.
    fn of(info: &ContainerInfo, is_new: bool) -> Option<Self> {
        let counters = is_new.then(Counters::default);
        Some(Self { subject: subject(info), meter: Meter::of(info)?, counters })
    }
}

fn subject(info: &ContainerInfo) -> Arc<Subject> {
    let task = info.config.owner.task();
    let label = |key: &str| {
        let text = task.and(info.config.labels.get(key));
        text.map(|text| printable(text, NAME_CHARS_MAX)).unwrap_or_default()
    };
    Arc::new(Subject {
        id: info.id,
        name: printable(&info.name, NAME_CHARS_MAX),
        task,
        service: label("com.docker.swarm.service.name"),
        service_id: label("com.docker.swarm.service.id"),
        stack: label(STACK_LABEL),
    })
}

/// Returns the usage between two readings of the counters. A counter that decreased, for example
/// because an interface was removed, counts as no load.
fn values(before: &Counters, now: &Counters, elapsed: Duration) -> Values {
    let per_s = |before: u64, now: u64| {
        let rate = u128::from(now.saturating_sub(before)) * 1_000_000 / elapsed.as_micros().max(1);
        u64::try_from(rate).unwrap_or(u64::MAX)
    };
    Values {
        milli_cpus: per_s(before.cpu_ns, now.cpu_ns).saturating_add(500_000) / 1_000_000,
        memory_bytes: now.memory_bytes,
        needed_memory_bytes: now.needed_memory_bytes,
        memory_limit_bytes: now.memory_limit_bytes,
        net_bytes_per_s: [0, 1].map(|way| per_s(before.net_bytes[way], now.net_bytes[way])),
        block_bytes_per_s: [0, 1].map(|way| per_s(before.block_bytes[way], now.block_bytes[way])),
        disk_bytes: [0, 0],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_become_rates_and_one_that_went_back_is_no_load() {
        let before = Counters { cpu_ns: 1, net_bytes: [100, 900], ..Counters::default() };
        let now = Counters {
            cpu_ns: 15_000_000_001,
            memory_bytes: 7,
            needed_memory_bytes: 6,
            memory_limit_bytes: 8,
            net_bytes: [600, 0],
            block_bytes: [10, 20],
        };
        let row = values(&before, &now, Duration::from_secs(10)).row();
        assert_eq!(row, [1_500, 7, 8, 50, 0, 1, 2, 0, 0]);
    }
}
