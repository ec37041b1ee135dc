//! The tables of `stats` and of the cluster's `top`. CPU usage is the difference of two readings.

use super::human::{self, binary_size, short_id, size};
use super::list::{self, Column, Row};
use serde_json::{Value, json};
use shoal_wire::docker::stats::{NetworkStats, Stats};
use shoal_wire::v1::usage as wire;
use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(crate) const COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("NAME", "Name"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE / LIMIT", "MemUsage"),
    ("MEM %", "MemPerc"),
    ("NET I/O", "NetIO"),
    ("BLOCK I/O", "BlockIO"),
    ("PIDS", "PIDs"),
];
const NODES: &[Column] = &[
    ("NODE", "Name"),
    ("STATUS", "State"),
    ("CONTAINERS", "Containers"),
    ("CPUS", "CPUs"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE / TOTAL", "MemUsage"),
    ("ERROR", "Error"),
];
const SERVICES: &[Column] = &[
    ("SERVICE", "Name"),
    ("TASKS", "Tasks"),
    ("NODES", "Nodes"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE", "Memory"),
    ("NET I/O", "NetIO"),
    ("BLOCK I/O", "BlockIO"),
    ("PIDS", "PIDs"),
];

/// One reading of a node's resource usage, and the load since the previous reading.
#[derive(Default)]
pub(crate) struct NodeUsage {
    id: String,
    pub(crate) name: String,
    state: String,
    pub(crate) error: Option<String>,
    cpus: i64,
    cpu_busy_ticks: i64,
    cpu_total_ticks: i64,
    memory_bytes: i64,
    memory_total_bytes: i64,
    pub(crate) containers: Vec<Sample>,
    cpu_percent: f64,
}

/// One reading of a container.
#[derive(Default)]
pub(crate) struct Sample {
    id: String,
    name: String,
    service: Option<String>,
    read_ns: i64,
    cpu_ns: i64,
    memory_bytes: i64,
    memory_limit_bytes: i64,
    /// The bytes received and sent over the network.
    net_bytes: [i64; 2],
    block_bytes: [i64; 2],
    pids: i64,
    /// The name by which the user asked for the container.
    asked: Option<String>,
    cpu_percent: f64,
}

impl From<wire::NodeUsage> for NodeUsage {
    fn from(wire::NodeUsage { id, name, state, reading, error }: wire::NodeUsage) -> Self {
        let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        let sample = |container_usage: wire::ContainerUsage| Sample {
            id: container_usage.id,
            name: container_usage.name,
            service: container_usage.service,
            read_ns: signed(container_usage.read_ns),
            cpu_ns: signed(container_usage.cpu_ns),
            memory_bytes: signed(container_usage.memory_bytes),
            memory_limit_bytes: signed(container_usage.memory_limit_bytes),
            net_bytes: container_usage.net_bytes.map(signed),
            block_bytes: container_usage.block_bytes.map(signed),
            pids: signed(container_usage.pids),
            ..Sample::default()
        };
        let reading = reading.unwrap_or_default();
        Self {
            id,
            name,
            state,
            error,
            cpus: signed(reading.cpus),
            cpu_busy_ticks: signed(reading.cpu_busy_ticks),
            cpu_total_ticks: signed(reading.cpu_total_ticks),
            memory_bytes: signed(reading.memory_bytes),
            memory_total_bytes: signed(reading.memory_total_bytes),
            containers: reading.containers.into_iter().map(sample).collect(),
            cpu_percent: 0.0,
        }
    }
}

impl Sample {
    /// Creates a sample from a stats response of Docker's API.
    pub(crate) fn from_stats(asked: &str, stats: &Stats) -> Self {
        let memory = &stats.memory_stats;
        let signed = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let counter = |name: &str| memory.stats.as_ref()?.get(name).copied();
        let cache = counter("total_inactive_file").or(counter("inactive_file")).unwrap_or(0);
        let net =
            |count: fn(&NetworkStats) -> u64| signed(stats.networks.values().map(count).sum());
        let block = |op| {
            let all = stats.blkio_stats.io_service_bytes_recursive.iter().flatten();
            signed(all.filter(|one| one.op.eq_ignore_ascii_case(op)).map(|one| one.value).sum())
        };
        Self {
            id: stats.id.clone(),
            name: stats.name.trim_start_matches('/').to_owned(),
            read_ns: human::parse(&stats.read).map_or(0, |at| at.0.max(0)),
            cpu_ns: signed(stats.cpu_stats.cpu_usage.total_usage),
            memory_bytes: signed(memory.usage.saturating_sub(cache)),
            memory_limit_bytes: signed(memory.limit),
            net_bytes: [net(|it| it.rx_bytes), net(|it| it.tx_bytes)],
            block_bytes: ["read", "write"].map(block),
            pids: signed(stats.pids_stats.current),
            asked: Some(asked.to_owned()),
            ..Self::default()
        }
    }

    fn add(&mut self, other: &Self) {
        let both = |a: [i64; 2], b: [i64; 2]| [0, 1].map(|way| a[way].saturating_add(b[way]));
        self.cpu_percent += other.cpu_percent;
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.pids = self.pids.saturating_add(other.pids);
        self.net_bytes = both(self.net_bytes, other.net_bytes);
        self.block_bytes = both(self.block_bytes, other.block_bytes);
    }

    fn row(&self, whole: bool) -> Value {
        json!({
            "Container": self.asked.as_ref().unwrap_or(&self.id),
            "ID": if whole { self.id.clone() } else { short_id(&self.id) },
            "Name": self.name,
            "CPUPerc": format!("{:.2}%", self.cpu_percent),
            "MemUsage": ([self.memory_bytes, self.memory_limit_bytes].map(binary_size).join(" / ")),
            "MemPerc": format!("{:.2}%", percent(self.memory_bytes, self.memory_limit_bytes)),
            "NetIO": self.net_bytes.map(size).join(" / "),
            "BlockIO": self.block_bytes.map(size).join(" / "),
            "PIDs": self.pids.to_string(),
        })
    }
}

/// Computes each node's load since its reading in `before`.
pub(crate) fn compare(nodes: &mut [NodeUsage], before: &[NodeUsage]) {
    for node in nodes {
        let Some(old) = before.iter().find(|old| old.id == node.id && old.error.is_none()) else {
            continue;
        };
        node.cpu_percent = percent(
            node.cpu_busy_ticks - old.cpu_busy_ticks,
            node.cpu_total_ticks - old.cpu_total_ticks,
        );
        let old: HashMap<_, _> = old.containers.iter().map(|old| (&old.id, old)).collect();
        for new in &mut node.containers {
            if let Some(old) = old.get(&new.id) {
                new.cpu_percent = percent(new.cpu_ns - old.cpu_ns, new.read_ns - old.read_ns);
            }
        }
    }
}

/// A restart resets the counters, which is shown as zero load.
fn percent(part: i64, whole: i64) -> f64 {
    if part > 0 && whole > 0 { part as f64 * 100.0 / whole as f64 } else { 0.0 }
}

pub(crate) fn container_rows(nodes: &[NodeUsage], whole: bool) -> Vec<Row> {
    list::rows(nodes.iter().flat_map(|node| {
        node.containers.iter().map(move |sample| {
            let mut row = sample.row(whole);
            if !node.name.is_empty() {
                row["Node"] = node.name.as_str().into();
                row["Service"] = sample.service.clone().unwrap_or_default().into();
            }
            row
        })
    }))
}

/// Formats the usage of the nodes, then of the services that have running tasks, busiest first.
pub(crate) fn overview(nodes: &[NodeUsage]) -> String {
    let mut services: BTreeMap<&str, (Sample, Vec<&str>)> = BTreeMap::new();
    for node in nodes {
        for sample in &node.containers {
            let Some(service) = &sample.service else { continue };
            let (sum, places) = services.entry(service).or_default();
            sum.add(sample);
            places.push(&node.id);
        }
    }
    let mut services: Vec<_> = services.into_iter().collect();
    services.sort_by(|(_, (a, _)), (_, (b, _))| b.cpu_percent.total_cmp(&a.cpu_percent));
    let services = list::rows(services.into_iter().map(|(name, (sum, places))| {
        let mut row = sum.row(false);
        row["Name"] = name.into();
        row["Memory"] = binary_size(sum.memory_bytes).into();
        row["Tasks"] = places.len().into();
        row["Nodes"] = BTreeSet::from_iter(places).len().into();
        row
    }));
    let nodes = list::rows(nodes.iter().map(|node| match &node.error {
        Some(error) => json!({"Name": node.name, "State": node.state, "Error": error}),
        None => json!({
            "Name": node.name,
            "State": node.state,
            "Containers": node.containers.len(),
            "CPUs": node.cpus,
            "CPUPerc": format!("{:.2}%", node.cpu_percent),
            "MemUsage": ([node.memory_bytes, node.memory_total_bytes].map(binary_size).join(" / ")),
        }),
    }));
    format!("{}\n{}", list::table(&nodes, NODES), list::table(&services, SERVICES))
}
