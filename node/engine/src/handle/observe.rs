//! A container's processes and resource usage. Read-only.

use crate::container::lifecycle::GetShim;
use crate::disk::blocking;
use crate::error::{EngineError, Result, chain};
use crate::handle::EngineHandle;
use crate::host;
use crate::host::processes::{self, Process};
use crate::info::ContainerStats;
use shoal_runtime::{ShimHandle, Stats};
use std::collections::BTreeMap;
use std::path::PathBuf;

impl EngineHandle {
    /// The container's processes, or all their threads.
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn top(&self, name: &str, threads: bool) -> Result<Vec<Process>> {
        let entry = self.entry(name).await?;
        let shim = entry.ask(GetShim("cannot list processes")).await?;
        let list = move || Ok(cgroups(&shim)?.first().map(|dir| processes::list(dir, threads)));
        let processes = blocking("process list", list).await?;
        self.announce(entry.info().event("top")).await;
        Ok(processes.unwrap_or_default())
    }

    /// Returns one sample of the container's resource usage.
    ///
    /// # Errors
    /// Fails with a conflict if the container is not running.
    pub async fn stats(&self, name: &str) -> Result<ContainerStats> {
        let entry = self.controllable(name, "read statistics of").await?;
        let shim = entry.ask(GetShim("cannot read statistics")).await?;
        let stats = shim.stats().await.map_err(|err| {
            EngineError::conflict(format!("cannot read statistics: {}", chain(&err)))
        })?;
        let memory_bytes = self.engine.facts.memory_bytes;
        let own_network = entry.info().network_mode != crate::config::NetworkMode::Host;
        blocking("statistics", move || {
            let networks = if own_network { host::interfaces(shim.pid()) } else { Vec::new() };
            Ok(ContainerStats { networks, ..sample(stats, &cgroups(&shim)?, memory_bytes) })
        })
        .await
    }
}

fn cgroups(shim: &ShimHandle) -> Result<Vec<PathBuf>> {
    let bundle = shim.bundle();
    let failed = |err| EngineError::Record { path: bundle.state_path(), reason: chain(&err) };
    bundle.read_cgroups().map_err(failed)
}

/// Builds a statistics sample from the shim's response. The response format can't be changed, so
/// the values that it lacks are read from the control groups. This works with any shim version.
fn sample(stats: Stats, cgroups: &[PathBuf], memory_bytes: u64) -> ContainerStats {
    let read = |name: &str| {
        let found = cgroups.iter().find_map(|dir| std::fs::read_to_string(dir.join(name)).ok());
        found.unwrap_or_default()
    };
    let numbers = |name: &str| -> Vec<u64> {
        read(name).split_whitespace().filter_map(|word| word.parse().ok()).collect()
    };
    let table = |name: &str| -> BTreeMap<String, u64> {
        let pair = |(key, value): (&str, &str)| Some((key.to_owned(), value.parse().ok()?));
        read(name).lines().filter_map(|line| pair(line.split_once(' ')?)).collect()
    };
    let failures = numbers("memory.failcnt").pop().or_else(|| table("memory.events").remove("oom"));
    let (host_cpu_total_ns, online_cpus) = host::cpu_time();
    ContainerStats {
        read: crate::clock::now(),
        cpu_total_ns: stats.cpu.usage_ns,
        cpu_user_ns: stats.cpu.user_ns,
        cpu_system_ns: stats.cpu.system_ns,
        per_cpu_ns: numbers("cpuacct.usage_percpu"),
        host_cpu_total_ns,
        online_cpus,
        periods: stats.cpu.periods,
        throttled_periods: stats.cpu.throttled_periods,
        throttled_ns: stats.cpu.throttled_ns,
        memory_usage_bytes: stats.memory.usage_bytes,
        memory_peak_bytes: stats.memory.max_usage_bytes,
        memory_failures: failures.unwrap_or(0),
        memory_counters: table("memory.stat"),
        memory_inactive_file_bytes: stats.memory.inactive_file_bytes,
        memory_limit_bytes: stats.memory.limit_bytes.unwrap_or(u64::MAX).min(memory_bytes),
        pids: stats.pids.current,
        pids_limit: stats.pids.limit.unwrap_or(0),
        block_devices: stats.block_io,
        networks: Vec::new(),
    }
}
