//! One reading of this node and its running containers, for `shoal top` and
//! `shoal stats --cluster`.
//!
//! Nothing is sampled or kept: the client compares two readings.

use futures_util::{StreamExt, stream};
use shoal_engine::{ContainerInfo, EngineHandle, ListFilter};
use shoal_history::usage::{PERIOD_MAX, Recorder};
use shoal_model::TaskId;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::service::automation::TaskLoad;
use shoal_wire::v1::usage::{ContainerUsage, Reading};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

const READS_AT_ONCE_MAX: usize = 16;
/// The timeout for one container's statistics, so that a hanging shim does not hide the whole node.
const READ_MAX: Duration = Duration::from_secs(1);

pub(crate) async fn read(engine: &EngineHandle) -> Result<Reading, RpcError> {
    let failed = |err: &dyn std::error::Error| RpcError::new(ErrorCode::Internal, chain(err));
    let running = engine.list(ListFilter::default()).await.map_err(|err| failed(&err))?;
    let reads = stream::iter(running).map(|info| container(engine, info));
    let containers: Vec<_> = reads.buffered(READS_AT_ONCE_MAX).collect().await;
    let mut node =
        shoal_history::usage::machine_reading(engine.node_group()).map_err(|err| failed(&err))?;
    node.containers = containers.into_iter().flatten().collect();
    Ok(node)
}

/// Returns the usage of these tasks in the last sample, for the autoscaler. Returns nothing if the
/// sampler is hung.
pub(crate) fn task_loads(recorder: &Recorder, tasks: &[TaskId]) -> Vec<(TaskId, TaskLoad)> {
    let sample = recorder.latest().borrow().clone();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now.saturating_sub(Duration::from_secs(sample.at_s));
    let began_ms_ago = age.as_millis() as u64 + u64::from(sample.period_s) * 1_000;
    let is_recent = now.as_secs().abs_diff(sample.at_s) <= PERIOD_MAX.as_secs() + 10;
    let wanted: BTreeSet<_> = tasks.iter().filter(|_| is_recent).collect();
    let loads = sample.containers.iter().filter_map(|(subject, values)| {
        let load = TaskLoad {
            milli_cpus: values.milli_cpus,
            memory_bytes: values.needed_memory_bytes,
            began_ms_ago,
        };
        Some((subject.task.filter(|id| wanted.contains(id))?, load))
    });
    loads.collect()
}

/// Reads one container's usage. Returns `None` if the container has exited in the meantime.
async fn container(engine: &EngineHandle, info: ContainerInfo) -> Option<ContainerUsage> {
    let id = info.id.to_string();
    let stats = tokio::time::timeout(READ_MAX, engine.stats(&id)).await.ok()?.ok()?;
    let net = stats
        .networks
        .iter()
        .fold([0, 0], |[rx, tx], (_, one)| [rx + one.rx_bytes, tx + one.tx_bytes]);
    let block = stats
        .block_devices
        .iter()
        .fold([0, 0], |[read, written], one| [read + one.read_bytes, written + one.write_bytes]);
    Some(ContainerUsage {
        id,
        name: info.name,
        service: info
            .config
            .owner
            .task()
            .and(info.config.labels.get("com.docker.swarm.service.name"))
            .cloned(),
        read_ns: stats.read.0.try_into().unwrap_or(0),
        cpu_ns: stats.cpu_total_ns,
        memory_bytes: stats.memory_usage_bytes.saturating_sub(stats.memory_inactive_file_bytes),
        memory_limit_bytes: stats.memory_limit_bytes,
        net_bytes: net,
        block_bytes: block,
        pids: stats.pids,
    })
}
