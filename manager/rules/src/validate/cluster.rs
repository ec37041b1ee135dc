//! Settings of the cluster.

use super::{Invalid, ensure, labels, list_bound};
use crate::allocator::subnets::IPV4_PREFIX_LEN;
use shoal_model::ClusterSpec;
use shoal_model::cluster::{LEASE_MARGIN_MS, TASK_HISTORY_ALL};
use shoal_model::primitives::fencing;
use shoal_transport::external::{ExternalError, OPTIONS, Url};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Heartbeat periods, in milliseconds.
const HEARTBEAT_PERIOD_MS: RangeInclusive<u64> = 50..=60_000;

/// The maximum node timeout, in milliseconds: one day.
const DOWN_LIMIT_MS_MAX: u64 = 24 * 3600 * 1000;

/// Allowed lifetimes of node certificates, in seconds: an hour to ten years.
const NODE_CERT_EXPIRY_S: RangeInclusive<u64> = 3600..=10 * 365 * 24 * 3600;

/// Prefix lengths of the mesh's pool.
const MESH_PREFIX_LEN: RangeInclusive<u8> = 8..=24;

/// Allowed rotation periods of WireGuard keys, in seconds: an hour to a year.
const KEY_ROTATION_S: RangeInclusive<u64> = 3600..=365 * 24 * 3600;

/// Raft entries between snapshots.
const SNAPSHOT_INTERVAL_ENTRIES: RangeInclusive<u64> = 100..=10_000_000;

/// The maximum time until an election starts, per tick of the election timeout.
const ELECTION_MS_PER_TICK: u64 = 60;

const OLD_SNAPSHOTS_MAX: u64 = 100;
const EXTERNAL_CAS_MAX: u64 = 16;
const URL_BYTES_MAX: usize = 2_048;

/// Maximum number of ended tasks per slot.
const TASK_HISTORY_MAX: u64 = 1_000;

/// Checks the settings of a cluster.
///
/// # Errors
/// [`Invalid`] with the first field that is wrong.
pub fn cluster(spec: &ClusterSpec) -> Result<(), Invalid> {
    ensure(spec.name == "default", "Name", || {
        format!("`{}`: the cluster is always named `default`", spec.name.escape_debug())
    })?;
    labels("Labels", &spec.labels)?;
    super::route::proxy(&spec.proxy)?;
    let history = spec.task_history_max;
    let is_allowed = history <= TASK_HISTORY_MAX || history == TASK_HISTORY_ALL;
    ensure(is_allowed, "Orchestration.TaskHistoryRetentionLimit", || {
        format!("{history}: use at most {TASK_HISTORY_MAX}, or -1 to keep all finished tasks")
    })?;
    within("Raft.SnapshotInterval", spec.snapshot_interval_entries, &SNAPSHOT_INTERVAL_ENTRIES)?;
    within("Dispatcher.HeartbeatPeriod", spec.heartbeat_period_ms, &HEARTBEAT_PERIOD_MS)?;
    within("CAConfig.NodeCertExpiry", spec.node_cert_expiry_s, &NODE_CERT_EXPIRY_S)?;
    let lease_min = spec.heartbeat_period_ms.saturating_mul(2);
    ensure(spec.lease_ms >= lease_min, "Dispatcher.Lease", || {
        format!("{} ms: must be at least two heartbeat periods ({lease_min} ms)", spec.lease_ms)
    })?;
    let down_min = spec.lease_ms.saturating_add(LEASE_MARGIN_MS);
    within("Dispatcher.DownLimit", spec.down_limit_ms, &(down_min..=DOWN_LIMIT_MS_MAX))?;
    if let Some(timeout_ms) = spec.fence_timeout_ms {
        within("Dispatcher.FenceTimeout", timeout_ms, &(spec.lease_ms * 2..=DOWN_LIMIT_MS_MAX))?;
    }
    within("KeyRotation", spec.key_rotation_s, &KEY_ROTATION_S)?;
    within("Raft.KeepOldSnapshots", spec.old_snapshots_kept, &(0..=OLD_SNAPSHOTS_MAX))?;
    if let Some((field, rule)) = spec.raft_ticks.objection() {
        return Err(Invalid::new(field, rule.to_owned()));
    }
    // Check that a raised election timeout is short enough. Heartbeats get no response during an
    // election, and that must not cause tasks to be fenced.
    let election = spec.raft_ticks.election;
    let is_raised = election > shoal_model::cluster::RaftTicks::default().election;
    let gap_ms = u64::from(election) * ELECTION_MS_PER_TICK + spec.heartbeat_period_ms;
    let fits = Duration::from_millis(gap_ms) < fencing::signal_after(spec.fence_timeout());
    ensure(!is_raised || fits, "Raft.ElectionTick", || {
        format!(
            "{election}: an election may take {gap_ms} ms, and tasks with `--on-partition stop` \
             would be stopped meanwhile: raise `shoal.fence-timeout`"
        )
    })?;
    external_cas(spec)?;
    pools(spec)
}

fn external_cas(spec: &ClusterSpec) -> Result<(), Invalid> {
    const FIELD: &str = "CAConfig.ExternalCAs";
    within(FIELD, spec.external_cas.len() as u64, &(0..=EXTERNAL_CAS_MAX))?;
    for service in &spec.external_cas {
        ensure(
            service.url.len() <= URL_BYTES_MAX && Url::parse(&service.url).is_ok(),
            FIELD,
            || format!("`{:.100}`: {}", service.url.escape_debug().to_string(), ExternalError::Url),
        )?;
        labels(FIELD, &service.options)?;
        for name in service.options.keys() {
            ensure(OPTIONS.contains(&name.as_str()), FIELD, || {
                format!(
                    "unknown option `{}`: the valid options are {}",
                    name.escape_debug(),
                    OPTIONS.join(" and ")
                )
            })?;
        }
    }
    Ok(())
}

fn pools(spec: &ClusterSpec) -> Result<(), Invalid> {
    const POOLS: &str = "DefaultAddrPool";
    let length = spec.subnet_prefix_len;
    ensure(IPV4_PREFIX_LEN.contains(&length), "SubnetSize", || {
        let first = IPV4_PREFIX_LEN.start();
        let last = IPV4_PREFIX_LEN.end();
        format!("{length}: must be between {first} and {last}")
    })?;
    list_bound(POOLS, &spec.address_pools)?;
    ensure(!spec.address_pools.is_empty(), POOLS, || {
        "at least one address pool is required".to_owned()
    })?;
    for (place, pool) in spec.address_pools.iter().enumerate() {
        ensure(*pool == pool.trunc(), POOLS, || {
            format!("{pool} has host bits set: it should be {}", pool.trunc())
        })?;
        ensure(pool.prefix_len() <= length, POOLS, || {
            format!("{pool} is smaller than one /{length} subnet")
        })?;
        let others = &spec.address_pools[..place];
        let other = others.iter().find(|it| it.contains(pool) || pool.contains(*it));
        ensure(other.is_none(), POOLS, || {
            let other = other.map(ToString::to_string).unwrap_or_default();
            format!("{pool} overlaps {other}")
        })?;
    }
    let mesh = spec.mesh_pool;
    let well_formed = mesh == mesh.trunc() && MESH_PREFIX_LEN.contains(&mesh.prefix_len());
    ensure(well_formed, "MeshPool", || {
        let first = MESH_PREFIX_LEN.start();
        let last = MESH_PREFIX_LEN.end();
        format!("{mesh}: use a network from /{first} to /{last} without host bits")
    })
}

fn within(field: &str, value: u64, range: &RangeInclusive<u64>) -> Result<(), Invalid> {
    ensure(range.contains(&value), field, || {
        format!("{value}: must be between {} and {}", range.start(), range.end())
    })
}
