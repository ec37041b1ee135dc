//! The daemon's metrics. docs/reference/metrics.md lists them.

mod cluster;
mod network;
mod proxy;
mod scrape;

use crate::lifecycle::Lifecycle;
use crate::linux::DiskWatch;
use crate::status::Reporter;
use prometheus_client::metrics::MetricType;
use scrape::Scrape;
use shoal_agent::AgentHandle;
use shoal_agent::agent::SessionState;
use shoal_engine::EngineHandle;
use shoal_manager::ManagerHandle;
use shoal_model::monitoring::condition::Condition;
use shoal_store::consensus::Leadership;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout for a daemon component to supply its metrics. After that, the remaining metrics are
/// reported without them.
const PART_MAX: Duration = Duration::from_secs(2);

/// Renders the metrics of all components that are currently running.
pub(crate) async fn render(
    engine: &EngineHandle,
    lifecycle: &Lifecycle,
    disk: &DiskWatch,
    proxy: &shoal_ingress::ProxyHandle,
    status: &Reporter,
) -> String {
    let mut out = Scrape::default();
    write_build(&mut out);
    write_process(&mut out);
    write_engine(&mut out, engine).await;
    out.gauge(
        "shoal_disk_low",
        "1 if the data root is nearly out of space or inodes.",
        u64::from(disk.shortage().borrow().is_some()),
    );
    if let Some(agent) = lifecycle.agent() {
        write_agent(&mut out, &agent);
    }
    if let Some(manager) = lifecycle.manager() {
        write_manager(&mut out, &manager);
    }
    if let Some(overlay) = engine.overlay() {
        match tokio::time::timeout(PART_MAX, overlay.metrics()).await {
            Ok(metrics) => network::write(&metrics, &mut out),
            Err(_) => tracing::warn!("failed to collect overlay network metrics"),
        }
    }
    if let Ok(Some(counters)) = tokio::time::timeout(PART_MAX, proxy.counters()).await {
        proxy::write(&counters, &mut out);
    }
    out.gauge(
        "shoal_proxy_failing",
        "1 if this node has routes that its proxy does not serve.",
        u64::from(proxy.problem().is_some()),
    );
    let Some(manager) = lifecycle.manager() else {
        if let Ok(Ok((conditions, _))) = tokio::time::timeout(PART_MAX, status.local()).await {
            cluster::write_conditions(&conditions, &mut out);
        }
        return out.finish();
    };
    // Rendering thousands of tasks is slow, so it runs on a blocking thread, where it can't delay
    // the node's heartbeats.
    let finished = shoal_spawn::spawn_blocking(move || {
        write_cluster(&mut out, &manager);
        out.finish()
    });
    finished.await.unwrap_or_default()
}

/// Writes the cluster metrics. A manager that is not the leader reports only whether it has lost
/// quorum.
fn write_cluster(out: &mut Scrape, manager: &ManagerHandle) {
    let state = manager.store().view();
    let mut conditions = Vec::from_iter(manager.lost_quorum());
    if manager.consensus().leadership().borrow().is_leader() {
        conditions.extend(state.conditions().map(|condition| Condition::clone(condition)));
        cluster::write(&state, out);
    }
    cluster::write_conditions(&conditions, out);
}

fn write_build(out: &mut Scrape) {
    let commit = option_env!("SHOAL_GIT_COMMIT").unwrap_or("unknown");
    out.family(
        MetricType::Gauge,
        "shoal_build_info",
        "Build information; always 1.",
        ["version", "commit"],
        [([env!("CARGO_PKG_VERSION"), commit], 1_u64)],
    );
}

/// Writes the metrics of the daemon's process, under the names that Prometheus' own client
/// libraries use.
fn write_process(out: &mut Scrape) {
    let process = match Process::read() {
        Ok(process) => process,
        Err(err) => {
            tracing::debug!(%err, "failed to collect process metrics");
            return;
        }
    };
    out.counter("process_cpu_seconds", "CPU time of the daemon.", process.cpu_seconds);
    out.gauge(
        "process_resident_memory_bytes",
        "Resident memory of the daemon.",
        process.resident_bytes,
    );
    out.gauge("process_open_fds", "Open file descriptors of the daemon.", process.open_fds as u64);
}

struct Process {
    cpu_seconds: f64,
    resident_bytes: u64,
    open_fds: usize,
}

impl Process {
    fn read() -> std::io::Result<Self> {
        use nix::sys::resource::{UsageWho, getrusage};
        use nix::sys::time::TimeValLike;
        let statm = std::fs::read_to_string("/proc/self/statm")?;
        let pages = statm.split(' ').nth(1).and_then(|word| word.parse().ok());
        let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE)?.unwrap_or(4096);
        let usage = getrusage(UsageWho::RUSAGE_SELF)?;
        let cpu = usage.user_time() + usage.system_time();
        Ok(Self {
            cpu_seconds: cpu.num_microseconds() as f64 / 1e6,
            resident_bytes: pages.unwrap_or(0) * u64::try_from(page).unwrap_or(4096),
            open_fds: std::fs::read_dir("/proc/self/fd")?.count(),
        })
    }
}

async fn write_engine(out: &mut Scrape, engine: &EngineHandle) {
    let info = match tokio::time::timeout(PART_MAX, engine.info()).await {
        Ok(Ok(info)) => info,
        Ok(Err(err)) => {
            tracing::warn!(%err, "failed to collect engine metrics");
            return;
        }
        Err(_) => {
            tracing::warn!("timed out collecting engine metrics");
            return;
        }
    };
    let states = [
        ("running", info.containers_running),
        ("paused", info.containers_paused),
        ("stopped", info.containers_stopped),
    ];
    out.family(
        MetricType::Gauge,
        "shoal_containers",
        "Containers on this node by state.",
        ["state"],
        states.map(|(state, count)| ([state], count as u64)),
    );
    out.gauge("shoal_images", "Images on this node.", info.images as u64);
}

fn write_agent(out: &mut Scrape, agent: &AgentHandle) {
    let open = matches!(*agent.session_state().borrow(), SessionState::Open { .. });
    out.gauge(
        "shoal_session_open",
        "1 if the node has a session with the leading manager.",
        u64::from(open),
    );
    let mut states: BTreeMap<&str, u64> = BTreeMap::new();
    for (_, status) in agent.statuses() {
        *states.entry(status.state.as_str()).or_default() += 1;
    }
    out.family(
        MetricType::Gauge,
        "shoal_tasks",
        "Service tasks on this node by observed state.",
        ["state"],
        states.iter().map(|(state, count)| ([*state], *count)),
    );
}

fn write_manager(out: &mut Scrape, manager: &ManagerHandle) {
    let leadership = manager.consensus().leadership().borrow().clone();
    out.gauge(
        "shoal_raft_leader",
        "1 if this manager is the leader, 0 if it is a follower.",
        u64::from(leadership.is_leader()),
    );
    if let Leadership::Leader { term } = leadership {
        out.gauge("shoal_raft_term", "Current Raft term; reported by the leader only.", term);
    }
    out.gauge(
        "shoal_raft_applied_index",
        "Index of the last entry that this manager's store has applied.",
        manager.store().view().version().0,
    );
    let syncs = manager.sync_stats();
    out.counter(
        "shoal_raft_slow_fsyncs",
        "Writes to the Raft log that took 500 ms or more to reach the disk.",
        syncs.slow,
    );
    out.gauge(
        "shoal_raft_fsync_stalled_seconds",
        "How long a slow write to the Raft log has been waiting for the disk; 0 if none is.",
        syncs.stalled_for.unwrap_or_default().as_secs_f64(),
    );
}
