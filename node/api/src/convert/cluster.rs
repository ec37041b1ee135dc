//! Reads and writes the settings of the cluster.

use super::mirror::Mirror;
use super::{common, traefik};
use crate::body::BodyPath;
use crate::error::ApiResult;
use ipnet::Ipv4Net;
use shoal_model::cluster::{ExternalCa, RootCa, RootRotation, TASK_HISTORY_ALL, Trust};
use shoal_model::route::ProxySettings;
use shoal_model::{Cluster, ClusterSpec};
use shoal_transport::files::pem;
use shoal_transport::import::{self, ImportError};
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::node::TlsInfo;
use shoal_wire::docker::settings::ClusterSettings;
use shoal_wire::docker::swarm as wire;
use shoal_wire::docker::value::Base64;
use shoal_wire::go::is_default;

/// The minimum prefix length of the subnets that are allocated to networks automatically.
const SUBNET_SIZE_MIN: u8 = 8;
const SUBNET_SIZE_MAX: u8 = 29;
const NS_PER_MS: u64 = 1_000_000;
const NS_PER_S: u64 = 1_000_000_000;

/// Whether the request confirms that the user accepts the routes that Traefik's labels would open
/// under these settings.
pub(crate) fn accepts_label_routes(body: &wire::SwarmSpec) -> bool {
    let mut body = body.clone();
    body.labels_to_settings().is_ok() && body.shoal.traefik_reviewed == Some(true)
}

/// Reads the settings, and the CA that the user provides. Absent or zero fields keep their value
/// from `base`, except for labels and external CAs.
pub(crate) fn read_spec(
    mut body: wire::SwarmSpec,
    base: &ClusterSpec,
    at: &BodyPath,
) -> ApiResult<(ClusterSpec, Option<RootCa>)> {
    body.labels_to_settings().map_err(|err| at.label_error(err))?;
    if !matches!(body.name.as_str(), "" | "default") {
        return Err(at.error("Name", "the cluster is always called `default`"));
    }
    let why = "the node's own log driver is the default";
    at.refuse("TaskDefaults", !is_default(&body.task_defaults), why)?;
    let own = body.shoal;
    let raft = body.raft;
    let history = body.orchestration.task_history_retention_limit;
    let history = history.map(|limit| u64::try_from(limit).unwrap_or(TASK_HISTORY_ALL));
    let mesh_pool =
        own.mesh_pool.map(|it| pool(&it.to_string(), "Shoal.MeshPool", at)).transpose()?;
    let mut spec = ClusterSpec {
        labels: body.labels,
        lease_ms: own.lease_ms.unwrap_or(base.lease_ms),
        down_limit_ms: own.down_limit_ms.unwrap_or(base.down_limit_ms),
        fence_timeout_ms: own.fence_timeout_ms.or(base.fence_timeout_ms),
        mesh_pool: mesh_pool.unwrap_or(base.mesh_pool),
        key_rotation_s: own.key_rotation_seconds.map_or(base.key_rotation_s, u64::from),
        proxy: ProxySettings {
            trusted_proxies: own
                .trusted_proxies
                .as_ref()
                .unwrap_or(&base.proxy.trusted_proxies)
                .clone(),
            proxy_protocol: own.proxy_protocol.unwrap_or(base.proxy.proxy_protocol),
            access_log: own.access_log.unwrap_or(base.proxy.access_log),
        },
        traefik_labels: own.traefik_labels.unwrap_or(base.traefik_labels),
        cloud_metadata: own.cloud_metadata.map(Mirror::mirror).or(base.cloud_metadata),
        traefik: traefik::read(&own, base, at)?,
        task_history_max: history.unwrap_or(base.task_history_max),
        old_snapshots_kept: raft.keep_old_snapshots.unwrap_or(base.old_snapshots_kept),
        autolock: body.encryption_config.auto_lock_managers.unwrap_or(base.autolock),
        ..base.clone()
    };
    non_zero(raft.snapshot_interval, &mut spec.snapshot_interval_entries);
    non_zero(raft.log_entries_for_slow_followers, &mut spec.log_entries_kept);
    non_zero(raft.election_tick, &mut spec.raft_ticks.election);
    non_zero(raft.heartbeat_tick, &mut spec.raft_ticks.heartbeat);
    non_zero(body.dispatcher.heartbeat_period / NS_PER_MS, &mut spec.heartbeat_period_ms);
    // Docker's client can set only the heartbeat period, and in Docker a node is down after three
    // periods. So the lease and the node timeout are raised to fit a long period.
    if spec.lease_ms == base.lease_ms && spec.heartbeat_period_ms * 2 > spec.lease_ms {
        spec.lease_ms = spec.heartbeat_period_ms * 2;
        spec.down_limit_ms = spec.down_limit_ms.max(spec.heartbeat_period_ms * 3);
    }
    let signing_ca = match body.ca_config {
        Some(config) => authority(config, &mut spec, &at.field("CAConfig"))?,
        None => None,
    };
    Ok((spec, signing_ca))
}

fn authority(
    config: wire::CaConfig,
    spec: &mut ClusterSpec,
    at: &BodyPath,
) -> ApiResult<Option<RootCa>> {
    non_zero(config.node_cert_expiry / NS_PER_S, &mut spec.node_cert_expiry_s);
    non_zero(config.force_rotate, &mut spec.force_rotate);
    // Go omits an empty list, so an absent field removes all external CAs.
    spec.external_cas = at.each("ExternalCAs", config.external_cas, external_ca)?;
    let certificate = config.signing_ca_cert;
    let key = config.signing_ca_key.0;
    let own = (!certificate.is_empty() || !key.is_empty())
        .then(|| import::authority(&certificate, &key, crate::time::now()));
    own.transpose().map_err(|err| match err {
        ImportError::Key => at.error("SigningCAKey", err),
        _ => at.error("SigningCACert", err),
    })
}

fn external_ca(service: wire::ExternalCa, at: &BodyPath) -> ApiResult<ExternalCa> {
    let wire::ExternalCa { protocol, url, options, ca_cert } = service;
    if !protocol.eq_ignore_ascii_case("cfssl") {
        return Err(at.error("Protocol", format!("`{protocol}`: only `cfssl` is supported")));
    }
    let root_der = (!ca_cert.is_empty()).then(|| import::certificate(&ca_cert)).transpose();
    Ok(ExternalCa { root_der: root_der.map_err(|err| at.error("CACert", err))?, url, options })
}

/// Reads the pools for network subnets, which are set once, when the cluster is created.
pub(crate) fn address_pools(
    body: &wire::InitRequest,
    spec: &mut ClusterSpec,
    at: &BodyPath,
) -> ApiResult<()> {
    let pools = &body.default_addr_pool;
    let size = body.subnet_size;
    if size != 0 {
        if !(SUBNET_SIZE_MIN..=SUBNET_SIZE_MAX).contains(&size) {
            let reason =
                format!("{size}: expected a length from {SUBNET_SIZE_MIN} to {SUBNET_SIZE_MAX}");
            return Err(at.error("SubnetSize", reason));
        }
        spec.subnet_prefix_len = size;
    }
    if !pools.is_empty() {
        spec.address_pools =
            pools.iter().map(|text| pool(text, "DefaultAddrPool", at)).collect::<ApiResult<_>>()?;
    }
    let too_small =
        spec.address_pools.iter().find(|pool| pool.prefix_len() > spec.subnet_prefix_len);
    if let Some(pool) = too_small {
        let reason =
            format!("{pool} is smaller than a subnet of length {}", spec.subnet_prefix_len);
        return Err(at.error("DefaultAddrPool", reason));
    }
    Ok(())
}

fn pool(text: &str, field: &str, at: &BodyPath) -> ApiResult<Ipv4Net> {
    let error = || at.error(field, format!("`{text}`: expected a block such as 10.20.0.0/16"));
    let pool: Ipv4Net = text.parse().map_err(|_| error())?;
    if pool.addr() == pool.network() { Ok(pool) } else { Err(error()) }
}

fn non_zero<T: Default + PartialEq>(value: T, place: &mut T) {
    if value != T::default() {
        *place = value;
    }
}

/// Converts the cluster settings to their API form, which a client can send back in an update.
fn write_spec(spec: &ClusterSpec) -> wire::SwarmSpec {
    let default = ClusterSpec::default();
    let external_ca = |service: &ExternalCa| wire::ExternalCa {
        protocol: "cfssl".to_owned(),
        url: service.url.clone(),
        options: service.options.clone(),
        ca_cert: service.root_der.as_ref().map(|der| pem("CERTIFICATE", der)).unwrap_or_default(),
    };
    let history = i64::try_from(spec.task_history_max).unwrap_or(-1);
    let key_rotation = Some(spec.key_rotation_s).filter(|it| *it != default.key_rotation_s);
    wire::SwarmSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        orchestration: wire::Orchestration { task_history_retention_limit: Some(history) },
        raft: wire::Raft {
            snapshot_interval: spec.snapshot_interval_entries,
            log_entries_for_slow_followers: spec.log_entries_kept,
            keep_old_snapshots: Some(spec.old_snapshots_kept),
            election_tick: spec.raft_ticks.election,
            heartbeat_tick: spec.raft_ticks.heartbeat,
        },
        dispatcher: wire::Dispatcher {
            heartbeat_period: spec.heartbeat_period_ms.saturating_mul(NS_PER_MS),
        },
        ca_config: Some(wire::CaConfig {
            node_cert_expiry: spec.node_cert_expiry_s.saturating_mul(NS_PER_S),
            force_rotate: spec.force_rotate,
            external_cas: spec.external_cas.iter().map(external_ca).collect(),
            ..wire::CaConfig::default()
        }),
        task_defaults: wire::TaskDefaults::default(),
        encryption_config: wire::EncryptionConfig { auto_lock_managers: Some(spec.autolock) },
        shoal: ClusterSettings {
            lease_ms: Some(spec.lease_ms).filter(|it| *it != default.lease_ms),
            down_limit_ms: Some(spec.down_limit_ms).filter(|it| *it != default.down_limit_ms),
            fence_timeout_ms: spec.fence_timeout_ms,
            mesh_pool: Some(spec.mesh_pool).filter(|it| *it != default.mesh_pool),
            trusted_proxies: Some(spec.proxy.trusted_proxies.clone()).filter(|it| !it.is_empty()),
            proxy_protocol: spec.proxy.proxy_protocol.then_some(true),
            access_log: spec.proxy.access_log.then_some(true),
            cloud_metadata: spec.cloud_metadata.map(Mirror::mirror),
            key_rotation_seconds: key_rotation.and_then(|seconds| seconds.try_into().ok()),
            ..traefik::write(spec)
        },
    }
}

/// Writes the cluster without its join tokens. `shoal_fields` keeps Shoal's own settings out of the
/// labels.
pub(crate) fn write(cluster: &Cluster, shoal_fields: bool) -> wire::Swarm {
    let mut spec = write_spec(&cluster.spec);
    if !shoal_fields {
        spec.settings_to_labels();
    }
    // Docker's client shows the progress of a root rotation by comparing each node with the
    // cluster's issuer, so the next root is shown as soon as it is announced.
    let issuer = match &cluster.root_rotation {
        Some(RootRotation::Announcing(next)) => next,
        Some(RootRotation::Retiring(_)) | None => &cluster.root_ca,
    };
    let (version, created_at, updated_at) = common::meta(&cluster.meta);
    wire::Swarm {
        id: cluster.id.to_string(),
        version,
        created_at,
        updated_at,
        spec,
        tls_info: tls_info(&cluster.trust(), &issuer.certificate_der),
        root_rotation_in_progress: cluster.root_rotation.is_some(),
        default_addr_pool: cluster.spec.address_pools.iter().map(ToString::to_string).collect(),
        subnet_size: cluster.spec.subnet_prefix_len,
        data_path_port: cluster
            .spec
            .data_path_port
            .unwrap_or(shoal_model::cluster::DEFAULT_DATA_PATH_PORT),
        join_tokens: None,
    }
}

/// Converts the root certificates that a node or the cluster trusts, and the issuer of its
/// certificates, to their API form.
pub(super) fn tls_info(trust: &Trust, issuer_der: &[u8]) -> TlsInfo {
    let roots = [&trust.root_der].into_iter().chain(&trust.other_root_der);
    let (subject, key) = import::subject_and_key(issuer_der).unwrap_or_default();
    TlsInfo {
        trust_root: roots.map(|der| pem("CERTIFICATE", der)).collect(),
        cert_issuer_subject: Base64(subject),
        cert_issuer_public_key: Base64(key),
    }
}
