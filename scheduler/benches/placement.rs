//! Placements per second by cluster size: `cargo bench -p shoal-scheduler`.
//!
//! Tasks arrive in batches of a thousand, because the scheduler's loop also processes all pending
//! tasks at once. This continues until the cluster has the target number of tasks. The last column
//! divides the rate during the last tenth of the tasks by the rate during the first tenth:
//! placement must not slow down as the cluster fills.

use shoal_model::spec::{Placement, TaskSpec};
use shoal_model::{
    Labels, Node, NodeDescription, NodeId, NodeSpec, Resources, ServiceId, TaskId, Timestamp,
    testing,
};
use shoal_scheduler::{Cluster, TaskRequest, schedule};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The benchmark uses the same allocator as the product.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SHAPES: [(usize, usize); 3] = [(1_000, 10_000), (5_000, 100_000), (10_000, 1_000_000)];
/// Tasks that are placed together.
const BATCH: usize = 1_000;
/// Each line is the median of this many runs.
const RUNS: usize = 5;
const TASKS_PER_SERVICE: [usize; 3] = [1_000, 100, 1];

fn node(number: usize) -> Node {
    let zone = format!("zone-{}", number % 10);
    let disk = if number.is_multiple_of(2) { "ssd" } else { "hdd" };
    Node {
        spec: NodeSpec {
            labels: Labels::from([("zone".to_owned(), zone), ("disk".to_owned(), disk.to_owned())]),
            ..NodeSpec::default()
        },
        description: Some(NodeDescription {
            hostname: format!("node-{number}"),
            os: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            resources: Resources { nano_cpus: 1_000_000_000_000, memory_bytes: 1 << 42 },
            ..NodeDescription::default()
        }),
        ..testing::ready_node(NodeId::from_bits(number as u128))
    }
}

fn spec(constrained: bool) -> Arc<TaskSpec> {
    let mut spec = TaskSpec::default();
    if constrained {
        spec.placement = Placement {
            constraints: vec![
                "node.labels.disk == ssd".to_owned(),
                "node.labels.zone != zone-3".to_owned(),
            ],
            ..Placement::default()
        };
        spec.resources.reservations = Resources { nano_cpus: 1_000_000, memory_bytes: 1 << 20 };
    }
    Arc::new(spec)
}

/// Turns a number into an id that looks random, as ids are in a real cluster.
fn scattered(number: usize) -> u128 {
    (number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}

/// The next [`BATCH`] tasks.
fn batch(from: usize, per_service: usize, spec: &Arc<TaskSpec>) -> Vec<TaskRequest> {
    (from..from + BATCH)
        .map(|number| TaskRequest {
            task_id: TaskId::from_bits(scattered(number)),
            service_id: ServiceId::from_bits(scattered(number / per_service)),
            service_name: "bench".to_owned(),
            slot: (number % per_service) as u64 + 1,
            spec_version: 1,
            spec: Arc::clone(spec),
            host_ports: Vec::new(),
            networked: false,
            node_id: None,
            last_node: None,
            is_followed: false,
            tie: None,
            relations: Vec::new(),
        })
        .collect()
}

/// Returns the placements per second, and the rate during the last tenth of the tasks divided by
/// the rate during the first tenth.
fn measure(nodes: usize, tasks: usize, per_service: usize, constrained: bool) -> (f64, f64) {
    let mut cluster = Cluster::new();
    for number in 0..nodes {
        cluster.upsert_node(&node(number));
    }
    let spec = spec(constrained);
    let mut tenths = [Duration::ZERO; 10];
    for from in (0..tasks).step_by(BATCH) {
        let requests = batch(from, per_service, &spec);
        let start = Instant::now();
        let plan = schedule(&mut cluster, &requests, Timestamp(0));
        tenths[from * 10 / tasks] += start.elapsed();
        assert_eq!(plan.placements.len(), BATCH, "every task fits");
    }
    let total: Duration = tenths.iter().sum();
    (tasks as f64 / total.as_secs_f64(), tenths[0].as_secs_f64() / tenths[9].as_secs_f64())
}

fn median(mut values: [f64; RUNS]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[RUNS / 2]
}

fn main() {
    println!("  nodes     tasks per service constraints placements/s last/first");
    for (nodes, tasks) in SHAPES {
        for per_service in TASKS_PER_SERVICE {
            for constrained in [false, true] {
                let runs = [(); RUNS].map(|()| measure(nodes, tasks, per_service, constrained));
                println!(
                    "{nodes:>7} {tasks:>9} {per_service:>11} {:>11} {:>14.0} {:>10.2}",
                    if constrained { "yes" } else { "no" },
                    median(runs.map(|run| run.0)),
                    median(runs.map(|run| run.1)),
                );
            }
        }
    }
}
