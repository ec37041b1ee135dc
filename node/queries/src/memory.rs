//! Measures the memory of this node and of its tasks, for a manager that looks for a node with free
//! memory.

use shoal_engine::{ContainerInfo, EngineHandle, ListFilter, Meter};
use shoal_history::usage::{Recorder, Sample};
use shoal_model::monitoring::readings::{MemoryReading, TaskMemory};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{TaskId, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Most programs have loaded their code and started their workers after this time.
const WARM_UP: Duration = Duration::from_secs(30);

/// A task's start may be waiting for this response. So only this many of the newest containers are
/// read afresh, and the last sample is used for the others.
const READS_MAX: usize = 64;

pub(crate) async fn read(
    engine: &EngineHandle,
    recorder: &Recorder,
) -> Result<MemoryReading, RpcError> {
    let running = engine.list_shared(ListFilter::default()).await.map_err(|err| failed(&err))?;
    let sample = recorder.latest().borrow().clone();
    let group = engine.node_group().clone();
    let builds = engine.build_needs().all();
    let reading = shoal_spawn::spawn_blocking(move || {
        let memory = group.memory();
        MemoryReading {
            total_bytes: memory.total_bytes.cast_signed(),
            available_bytes: memory.available_bytes.cast_signed(),
            tasks: of_tasks(running, &sample),
            builds,
        }
    });
    reading.await.map_err(|err| failed(&err))
}

fn of_tasks(mut running: Vec<Arc<ContainerInfo>>, sample: &Sample) -> BTreeMap<TaskId, TaskMemory> {
    let now = Timestamp::from(SystemTime::now());
    let sampled: BTreeMap<_, _> =
        sample.containers.iter().map(|(it, values)| (it.id, values.needed_memory_bytes)).collect();
    running.sort_by_key(|info| Reverse(info.state.started_at));
    let measured = running.iter().enumerate().filter_map(|(position, info)| {
        let task_id = info.config.owner.task()?;
        let bytes = if position < READS_MAX {
            Meter::of(info)?.read()?.needed_memory_bytes
        } else {
            *sampled.get(&info.id)?
        };
        let is_warming_up = now.since(info.state.started_at?) < WARM_UP;
        Some((task_id, TaskMemory { bytes: bytes.cast_signed(), is_warming_up }))
    });
    measured.collect()
}

fn failed(err: &dyn std::error::Error) -> RpcError {
    RpcError::new(ErrorCode::Internal, chain(err))
}
