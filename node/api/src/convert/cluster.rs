//! Reads and writes the settings of the cluster.

use super::common;
use super::service_in::{LABEL_DOWN_LIMIT, take_ms};
use crate::error::ApiResult;
use crate::fields::Fields;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::Ipv4Net;
use serde_json::{Value, json};
use shoal_model::cluster::{ExternalCa, RootCa, RootRotation, TASK_HISTORY_ALL, Trust};
use shoal_model::{Cluster, ClusterSpec};
use shoal_transport::files::pem;
use shoal_transport::import::{self, ImportError};

/// Label of the cluster with how long an answered heartbeat is good for.
const LABEL_LEASE: &str = "shoal.lease";
const LABEL_FENCE_TIMEOUT: &str = "shoal.fence-timeout";
/// Label of the cluster with where the nodes' addresses in the mesh are taken from.
const LABEL_MESH_POOL: &str = "shoal.mesh-pool";
/// Label of the cluster with the time after which a node changes its WireGuard key: `168h`.
const LABEL_KEY_ROTATION: &str = "shoal.key-rotation";
/// Longest and shortest prefix of a subnet that networks get by themselves.
const SUBNET_SIZE_MIN: u8 = 8;
const SUBNET_SIZE_MAX: u8 = 29;
const MS_PER_S: u64 = 1_000;
const NS_PER_MS: u64 = 1_000_000;
const NS_PER_S: u64 = 1_000_000_000;

/// Reads the settings, and the authority that the user brings. Absent or zero fields keep their value from `base`,
/// except for labels and external authorities.
pub(crate) fn cluster_spec(
    mut body: Fields,
    base: &ClusterSpec,
) -> ApiResult<(ClusterSpec, Option<RootCa>)> {
    let mut labels = body.labels("Labels")?;
    let mut spec = base.clone();
    if let Some(ms) = take_ms(&body, &mut labels, LABEL_LEASE)? {
        spec.lease_ms = ms;
    }
    if let Some(ms) = take_ms(&body, &mut labels, LABEL_DOWN_LIMIT)? {
        spec.down_limit_ms = ms;
    }
    if let Some(ms) = take_ms(&body, &mut labels, LABEL_FENCE_TIMEOUT)? {
        spec.fence_timeout_ms = Some(ms);
    }
    if let Some(text) = labels.remove(LABEL_MESH_POOL) {
        spec.mesh_pool = pool(&body, &format!("Labels.{LABEL_MESH_POOL}"), &text)?;
    }
    if let Some(ms) = take_ms(&body, &mut labels, LABEL_KEY_ROTATION)? {
        spec.key_rotation_s = ms / MS_PER_S;
    }
    spec.labels = labels;
    let name = body.string("Name")?;
    if !matches!(name.as_str(), "" | "default") {
        return Err(body.error("Name", "the cluster is always called `default`"));
    }
    let mut orchestration = body.object_or_empty("Orchestration")?;
    if let Some(limit) = orchestration.opt_int::<i64>("TaskHistoryRetentionLimit")? {
        spec.task_history_max = u64::try_from(limit).unwrap_or(TASK_HISTORY_ALL);
    }
    orchestration.done()?;
    raft(body.object_or_empty("Raft")?, &mut spec)?;
    let mut dispatcher = body.object_or_empty("Dispatcher")?;
    let period_ns: u64 = dispatcher.int("HeartbeatPeriod")?;
    non_zero(period_ns / NS_PER_MS, &mut spec.heartbeat_period_ms);
    dispatcher.done()?;
    // Docker's client can set only the period, and there a node is down after three of them.
    if spec.lease_ms == base.lease_ms && spec.heartbeat_period_ms * 2 > spec.lease_ms {
        spec.lease_ms = spec.heartbeat_period_ms * 2;
        spec.down_limit_ms = spec.down_limit_ms.max(spec.heartbeat_period_ms * 3);
    }
    let signing_ca = authority(body.object_or_empty("CAConfig")?, &mut spec)?;
    let mut encryption = body.object_or_empty("EncryptionConfig")?;
    spec.autolock = encryption.opt_bool("AutoLockManagers")?.unwrap_or(spec.autolock);
    encryption.done()?;
    body.refuse(&[("TaskDefaults", "the node's own log driver is the default")])?;
    body.done()?;
    Ok((spec, signing_ca))
}

fn raft(mut body: Fields, spec: &mut ClusterSpec) -> ApiResult<()> {
    non_zero(body.int("SnapshotInterval")?, &mut spec.snapshot_interval_entries);
    non_zero(body.int("LogEntriesForSlowFollowers")?, &mut spec.log_entries_kept);
    let ticks = &mut spec.raft_ticks;
    for (name, place) in
        [("ElectionTick", &mut ticks.election), ("HeartbeatTick", &mut ticks.heartbeat)]
    {
        non_zero(body.int(name)?, place);
    }
    spec.old_snapshots_kept = body.opt_int("KeepOldSnapshots")?.unwrap_or(spec.old_snapshots_kept);
    body.done()
}

fn authority(mut body: Fields, spec: &mut ClusterSpec) -> ApiResult<Option<RootCa>> {
    let expiry_ns: u64 = body.int("NodeCertExpiry")?;
    non_zero(expiry_ns / NS_PER_S, &mut spec.node_cert_expiry_s);
    non_zero(body.int("ForceRotate")?, &mut spec.force_rotate);
    // Go leaves an empty list out.
    if !body.is_absent() {
        spec.external_cas =
            body.objects("ExternalCAs")?.into_iter().map(external_ca).collect::<ApiResult<_>>()?;
    }
    let (certificate, key) = (body.string("SigningCACert")?, body.string("SigningCAKey")?);
    let own = (!certificate.is_empty() || !key.is_empty())
        .then(|| import::authority(&certificate, &key, crate::time::now()));
    let own = own.transpose().map_err(|err| match err {
        ImportError::Key => body.error("SigningCAKey", err),
        _ => body.error("SigningCACert", err),
    })?;
    body.done()?;
    Ok(own)
}

fn external_ca(mut body: Fields) -> ApiResult<ExternalCa> {
    let protocol = body.string("Protocol")?;
    if !protocol.eq_ignore_ascii_case("cfssl") {
        return Err(body.error("Protocol", format!("`{protocol}`: only `cfssl` is supported")));
    }
    let root = body.string("CACert")?;
    let root_der = (!root.is_empty()).then(|| import::certificate(&root)).transpose();
    let service = ExternalCa {
        root_der: root_der.map_err(|err| body.error("CACert", err))?,
        url: body.string("URL")?,
        options: body.labels("Options")?,
    };
    body.done()?;
    Ok(service)
}

/// Reads the pools for network subnets, which are set once, when the cluster is created.
pub(crate) fn address_pools(body: &mut Fields, spec: &mut ClusterSpec) -> ApiResult<()> {
    let pools = body.strings("DefaultAddrPool")?;
    let size: u8 = body.int("SubnetSize")?;
    if size != 0 {
        if !(SUBNET_SIZE_MIN..=SUBNET_SIZE_MAX).contains(&size) {
            let reason =
                format!("{size}: expected a length from {SUBNET_SIZE_MIN} to {SUBNET_SIZE_MAX}");
            return Err(body.error("SubnetSize", reason));
        }
        spec.subnet_prefix_len = size;
    }
    if !pools.is_empty() {
        spec.address_pools = pools
            .iter()
            .map(|text| pool(body, "DefaultAddrPool", text))
            .collect::<ApiResult<_>>()?;
    }
    let too_small =
        spec.address_pools.iter().find(|pool| pool.prefix_len() > spec.subnet_prefix_len);
    if let Some(pool) = too_small {
        let reason =
            format!("{pool} is smaller than a subnet of length {}", spec.subnet_prefix_len);
        return Err(body.error("DefaultAddrPool", reason));
    }
    Ok(())
}

fn pool(body: &Fields, field: &str, text: &str) -> ApiResult<Ipv4Net> {
    let error = || body.error(field, format!("`{text}`: expected a block such as 10.20.0.0/16"));
    let pool: Ipv4Net = text.parse().map_err(|_| error())?;
    if pool.addr() == pool.network() { Ok(pool) } else { Err(error()) }
}

fn non_zero<T: Default + PartialEq>(value: T, place: &mut T) {
    if value != T::default() {
        *place = value;
    }
}

/// Writes the settings so that they can be sent back.
fn spec(spec: &ClusterSpec) -> Value {
    let mut labels = spec.labels.clone();
    let default = ClusterSpec::default();
    if spec.lease_ms != default.lease_ms {
        labels.insert(LABEL_LEASE.to_owned(), format!("{}ms", spec.lease_ms));
    }
    if spec.down_limit_ms != default.down_limit_ms {
        labels.insert(LABEL_DOWN_LIMIT.to_owned(), format!("{}ms", spec.down_limit_ms));
    }
    if let Some(ms) = spec.fence_timeout_ms {
        labels.insert(LABEL_FENCE_TIMEOUT.to_owned(), format!("{ms}ms"));
    }
    if spec.mesh_pool != default.mesh_pool {
        labels.insert(LABEL_MESH_POOL.to_owned(), spec.mesh_pool.to_string());
    }
    if spec.key_rotation_s != default.key_rotation_s {
        labels.insert(LABEL_KEY_ROTATION.to_owned(), format!("{}s", spec.key_rotation_s));
    }
    let history = i64::try_from(spec.task_history_max).unwrap_or(-1);
    let mut out = json!({
        "Name": spec.name,
        "Labels": labels,
        "Orchestration": { "TaskHistoryRetentionLimit": history },
        "Raft": {
            "SnapshotInterval": spec.snapshot_interval_entries,
            "LogEntriesForSlowFollowers": spec.log_entries_kept,
            "KeepOldSnapshots": spec.old_snapshots_kept,
            "ElectionTick": spec.raft_ticks.election,
            "HeartbeatTick": spec.raft_ticks.heartbeat,
        },
        "Dispatcher": { "HeartbeatPeriod": spec.heartbeat_period_ms.saturating_mul(NS_PER_MS) },
        "CAConfig": {
            "NodeCertExpiry": spec.node_cert_expiry_s.saturating_mul(NS_PER_S),
            "ForceRotate": spec.force_rotate,
        },
        "TaskDefaults": {},
        "EncryptionConfig": { "AutoLockManagers": spec.autolock },
    });
    let write = |service: &ExternalCa| {
        let root = service.root_der.as_ref().map(|der| pem("CERTIFICATE", der));
        json!({
            "Protocol": "cfssl",
            "URL": service.url,
            "Options": service.options,
            "CACert": root.unwrap_or_default(),
        })
    };
    if !spec.external_cas.is_empty() {
        out["CAConfig"]["ExternalCAs"] = spec.external_cas.iter().map(write).collect();
    }
    out
}

/// Writes the cluster as `GET /info` shows it: without its secrets.
pub(crate) fn info(cluster: &Cluster) -> Value {
    let pools = cluster.spec.address_pools.iter();
    let pools: Vec<String> = pools.map(ToString::to_string).collect();
    // Docker's client shows the progress of a rotation by comparing each node with this.
    let issuer = match &cluster.root_rotation {
        Some(RootRotation::Announcing(next)) => next,
        Some(RootRotation::Retiring(_)) | None => &cluster.root_ca,
    };
    let mut out = json!({
        "ID": cluster.id.to_string(),
        "Spec": spec(&cluster.spec),
        "TLSInfo": tls_info(&cluster.trust(), &issuer.certificate_der),
        "RootRotationInProgress": cluster.root_rotation.is_some(),
        "DefaultAddrPool": pools,
        "SubnetSize": cluster.spec.subnet_prefix_len,
        "DataPathPort": cluster.spec.data_path_port.unwrap_or(shoal_model::cluster::DEFAULT_DATA_PATH_PORT),
    });
    common::put_meta(&mut out, &cluster.meta);
    out
}

/// Writes the cluster as `GET /swarm` shows it.
pub(crate) fn swarm(cluster: &Cluster, worker_token: &str, manager_token: &str) -> Value {
    let mut out = info(cluster);
    out["JoinTokens"] = json!({ "Worker": worker_token, "Manager": manager_token });
    out
}

/// Writes the roots that a node or the cluster trusts, and the one that signs its certificates.
pub(super) fn tls_info(trust: &Trust, issuer_der: &[u8]) -> Value {
    let roots = [&trust.root_der].into_iter().chain(&trust.other_root_der);
    let (subject, key) = import::subject_and_key(issuer_der).unwrap_or_default();
    json!({
        "TrustRoot": roots.map(|der| pem("CERTIFICATE", der)).collect::<String>(),
        "CertIssuerSubject": STANDARD.encode(subject),
        "CertIssuerPublicKey": STANDARD.encode(key),
    })
}
