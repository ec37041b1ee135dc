//! The cluster object: settings, certificate authority, join tokens.

pub mod audit;
pub mod clones;
pub mod level;
pub mod node;

pub use crate::primitives::redacted::Redacted;

use crate::codec::{Added, Setting};
use crate::primitives::fencing;
use crate::route::ProxySettings;
use crate::route::traefik::TraefikSettings;
use crate::storage::checks::StateRestoreTests;
use crate::storage::policy::ClusterBackupPolicy;
use crate::storage::status::Backups;
use crate::{ClusterId, Labels, Meta, NodeId, NodeRole, Timestamp};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The label that stores [`ClusterSpec::restored_at`]. A backup may have any feature level, and
/// unlike a new field, a label can be stored at every level.
const RESTORED_LABEL: &str = "shoal.restored-at";

/// Settings that the user may change (`swarm update`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// Always `default`, as in Docker.
    pub name: String,
    /// Set by the user.
    pub labels: Labels,
    /// The number of terminated tasks to keep per slot.
    pub task_history_max: u64,
    /// Raft entries between two snapshots.
    pub snapshot_interval_entries: u64,
    /// How often a node sends a heartbeat, in milliseconds.
    pub heartbeat_period_ms: u64,
    /// The lease, in milliseconds. For this long after its last heartbeat, a node is assumed to be
    /// applying network state, so a task that is about to stop waits for that node to take it out
    /// of rotation.
    pub lease_ms: u64,
    /// The node timeout, in milliseconds. After this long without a heartbeat, a node is down and
    /// its tasks are replaced.
    pub down_limit_ms: u64,
    /// Life of a node certificate, in seconds; at least 3600.
    pub node_cert_expiry_s: u64,
    /// The pools from which network subnets are allocated, in order.
    pub address_pools: Vec<Ipv4Net>,
    /// Prefix length of a subnet that is taken from a pool.
    pub subnet_prefix_len: u8,
    /// The pool from which the nodes' WireGuard mesh addresses are allocated; between /8 and /24.
    /// Set when the cluster is created.
    pub mesh_pool: Ipv4Net,
    /// Seconds after which a node changes its WireGuard key; at least 3600.
    pub key_rotation_s: u64,
    /// The number of Raft entries that stay in the log after a snapshot. Zero selects the default.
    pub log_entries_kept: u64,
    /// The user has removed the ingress network, so none is made automatically.
    pub manual_ingress: bool,
    /// The WireGuard port of nodes that don't set their own. Set when the cluster is made.
    pub data_path_port: Option<u16>,
    /// Whether managers encrypt their keys with [`Cluster::unlock_key`].
    pub autolock: bool,
    /// Changing this number triggers a rotation of the certificate authority.
    pub force_rotate: u64,
    /// Services that sign certificates instead of the managers, tried in order.
    pub external_cas: Vec<ExternalCa>,
    /// Raft's timing. A manager reads it when it starts.
    pub raft_ticks: RaftTicks,
    /// Snapshots that each manager keeps beside its newest one.
    pub old_snapshots_kept: u64,
    /// The user's choice for [`Self::fence_timeout`], in milliseconds; at least twice the lease.
    pub fence_timeout_ms: Option<u64>,
    pub proxy: ProxySettings,
    /// Whether Traefik labels on services create routes.
    pub traefik_labels: bool,
    /// Whether tasks can reach the cloud's metadata service. `None` in a cluster created by 0.1.0
    /// whose operator has not chosen yet, in which case all tasks can reach it.
    #[serde(default, with = "Setting::<9, 102>")]
    pub cloud_metadata: Option<CloudMetadata>,
    #[serde(default, with = "Setting::<9, 142>")]
    pub traefik: TraefikSettings,
}

/// Whether tasks reach the metadata service of their node's cloud, which often holds the machine's
/// credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloudMetadata {
    /// Only tasks that [ask for it](crate::spec::ContainerSpec::cloud_metadata) reach the metadata
    /// service.
    Closed,
    /// All tasks reach the metadata service.
    Open,
}

impl ClusterSpec {
    /// When the cluster was restored from a backup. Cleared once the cluster is marked as
    /// production.
    pub fn restored_at(&self) -> Option<Timestamp> {
        Timestamp::from_rfc3339(self.labels.get(RESTORED_LABEL)?)
    }

    /// Sets [`Self::restored_at`].
    pub fn set_restored_at(&mut self, at: Option<Timestamp>) {
        self.labels.remove(RESTORED_LABEL);
        self.labels.extend(at.map(|at| (RESTORED_LABEL.to_owned(), at.rfc3339())));
    }

    /// How long after its node's last answered heartbeat a task with `--on-partition stop` is
    /// killed.
    pub fn fence_timeout(&self) -> Duration {
        let default = fencing::TIMEOUT_DEFAULT.max(Duration::from_millis(self.lease_ms) * 2);
        self.fence_timeout_ms.map_or(default, Duration::from_millis)
    }

    /// The timeouts from these settings, each multiplied by `slowdown`.
    pub fn heartbeats(&self, slowdown: u32) -> Heartbeats {
        let slowed = |time: Duration| time.saturating_mul(slowdown.clamp(1, SLOWDOWN_MAX));
        Heartbeats {
            period: slowed(Duration::from_millis(self.heartbeat_period_ms)),
            lease: slowed(Duration::from_millis(self.lease_ms)),
            down_limit: slowed(Duration::from_millis(self.down_limit_ms)),
            fence_timeout: slowed(self.fence_timeout()),
        }
    }
}

/// The largest [`Cluster::slowdown`].
pub const SLOWDOWN_MAX: u32 = 16;

/// The timeouts for detecting failed nodes. They are scaled together, so that the constraints
/// between them hold at every cluster size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeats {
    /// See [`ClusterSpec::heartbeat_period_ms`].
    pub period: Duration,
    /// See [`ClusterSpec::lease_ms`].
    pub lease: Duration,
    /// See [`ClusterSpec::down_limit_ms`].
    pub down_limit: Duration,
    /// See [`ClusterSpec::fence_timeout`].
    pub fence_timeout: Duration,
}

/// A service that signs certificates, in CFSSL's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalCa {
    pub url: String,
    pub options: Labels,
    /// DER of the root certificate that this service signs with. `None` means [`Cluster::root_ca`].
    pub root_der: Option<Vec<u8>>,
}

/// Raft's timing, in Docker's ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftTicks {
    /// The approximate election timeout, in steps of 50 ms.
    pub election: u32,
    /// The leader's heartbeat interval, in steps of 100 ms. It is capped at a fifth of the election
    /// timeout.
    pub heartbeat: u32,
}

impl Default for RaftTicks {
    fn default() -> Self {
        Self { election: 10, heartbeat: 1 }
    }
}

impl RaftTicks {
    /// Returns the invalid field and the rule that it breaks. The limits ensure that a mix of
    /// managers with old and new tick settings can keep a leader.
    pub fn objection(self) -> Option<(&'static str, &'static str)> {
        if !(1..=4).contains(&self.heartbeat) {
            return Some(("Raft.HeartbeatTick", "must be between 1 and 4"));
        }
        let fits = (5.max(self.heartbeat * 4)..=200).contains(&self.election);
        let rule = "must be between 5 and 200, and at least four times `HeartbeatTick`";
        (!fits).then_some(("Raft.ElectionTick", rule))
    }
}

/// The node timeout exceeds the lease by at least this much, in milliseconds.
pub const LEASE_MARGIN_MS: u64 = 1_000;

/// The [`ClusterSpec::data_path_port`] that a new cluster gets, as in Docker.
pub const DEFAULT_DATA_PATH_PORT: u16 = 4_789;

/// The value of the task history limit that keeps all tasks.
pub const TASK_HISTORY_ALL: u64 = u64::MAX;

/// Default of [`ClusterSpec::address_pools`], as in Docker.
pub const DEFAULT_ADDRESS_POOL: Ipv4Net =
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(10, 0, 0, 0), 8);

/// Default of [`ClusterSpec::mesh_pool`].
pub const DEFAULT_MESH_POOL: Ipv4Net =
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(10, 255, 0, 0), 16);

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            labels: Labels::new(),
            task_history_max: 5,
            snapshot_interval_entries: 10_000,
            heartbeat_period_ms: 500,
            lease_ms: 2_000,
            down_limit_ms: 3_000,
            node_cert_expiry_s: 90 * 24 * 3600,
            address_pools: vec![DEFAULT_ADDRESS_POOL],
            subnet_prefix_len: 24,
            mesh_pool: DEFAULT_MESH_POOL,
            key_rotation_s: 7 * 24 * 3600,
            log_entries_kept: 0,
            manual_ingress: false,
            data_path_port: None,
            autolock: false,
            force_rotate: 0,
            external_cas: Vec::new(),
            raft_ticks: RaftTicks::default(),
            old_snapshots_kept: 0,
            fence_timeout_ms: None,
            proxy: ProxySettings::default(),
            traefik_labels: false,
            cloud_metadata: None,
            traefik: TraefikSettings::default(),
        }
    }
}

/// The certificate authority of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCa {
    /// DER of the root certificate.
    pub certificate_der: Vec<u8>,
    /// PKCS#8 DER of its key; empty if only an [`ExternalCa`] has it.
    pub key_der: Redacted<Vec<u8>>,
}

impl RootCa {
    /// Whether the managers have this CA's private key, and so can sign certificates themselves.
    pub fn has_key(&self) -> bool {
        !self.key_der.0.is_empty()
    }
}

/// The settings of the access port. They are kept while the port is closed, so that all logins work
/// again when it is reopened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessPort {
    pub is_open: bool,
    /// The TCP port on every manager.
    pub number: u16,
    /// The DNS name for browsers. It gets a certificate like a route's host does, and no route may
    /// use it.
    pub name: Option<crate::route::Host>,
    /// The CA that signs only the certificates that managers present to Shoal and Docker clients.
    /// It is separate from the node CA, so rotating the node CA does not affect any login.
    pub root: RootCa,
}

impl AccessPort {
    /// Removes the CA's private key, so that the settings can be shown to users.
    #[must_use]
    pub fn without_key(mut self) -> Self {
        self.root.key_der.0.clear();
        self
    }
}

/// A rotation of the certificate authority. A step ends only when every node has reported its
/// [`Trust`], so any two nodes accept each other at all times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootRotation {
    /// Nodes add this new CA to their trusted roots. It does not sign certificates yet.
    Announcing(RootCa),
    /// The new CA has become [`Cluster::root_ca`]. This is the old CA, which nodes still trust.
    Retiring(RootCa),
}

impl RootRotation {
    /// The CA that is trusted but does not sign.
    pub const fn other(&self) -> &RootCa {
        match self {
            Self::Announcing(other) | Self::Retiring(other) => other,
        }
    }
}

/// The root certificates that a node accepts, as DER.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The root that signed the node's own certificate.
    pub root_der: Vec<u8>,
    /// The second root during a [`RootRotation`].
    pub other_root_der: Option<Vec<u8>>,
}

/// A key kept by the operator, which unlocks a locked manager or a backup.
pub type UnlockKey = Redacted<[u8; 32]>;

/// The secret half of a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecret {
    /// 25 digits of base 36, 128 bits.
    pub secret: Redacted<String>,
    /// The token is refused after this time.
    pub expires_at: Option<Timestamp>,
    /// The number of joins that the token still allows. At zero, the token is refused.
    pub uses_left: Option<u64>,
}

/// A join token for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleUseToken {
    /// Identifies the token. Its secret is not stored.
    pub digest: [u8; 32],
    pub role: NodeRole,
    pub expires_at: Timestamp,
    pub is_used: bool,
}

/// The cluster: exactly one object of this kind is in a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster's id, which is the organisation field in every certificate.
    pub id: ClusterId,
    pub meta: Meta,
    pub spec: ClusterSpec,
    /// The certificate authority.
    pub root_ca: RootCa,
    /// The secret that lets workers join.
    pub worker_secret: JoinSecret,
    /// The secret that lets managers join.
    pub manager_secret: JoinSecret,
    /// The highest Raft id assigned so far. The next manager gets the following id.
    pub last_raft_id: u64,
    /// The previous fence timeout. Set when the fence timeout is shortened or the node timeout is
    /// raised.
    pub former_fence: Option<FormerFence>,
    /// The key with which managers encrypt their own keys.
    pub unlock_key: Option<UnlockKey>,
    pub root_rotation: Option<RootRotation>,
    /// Replaces `unlock_key`, but only once a user has received it. Otherwise a crash could leave
    /// the managers locked with a key that nobody knows.
    pub next_unlock_key: Option<UnlockKey>,
    /// The cluster's version from before `next_unlock_key` replaced `unlock_key`. Updates that
    /// specify this version are still accepted, because a client does not expect reading a key to
    /// change the version.
    pub version_before_key: Option<crate::Version>,
    /// Demoted managers that can still sign certificates, because the root CA has not been rotated
    /// since they had its key. The newest 64 are kept.
    pub former_managers: Vec<FormerManager>,
    /// The newest 64 single-use join tokens, oldest first.
    pub single_use_tokens: Vec<SingleUseToken>,
    pub backup_policy: Option<ClusterBackupPolicy>,
    pub backups: Backups,
    #[serde(default, with = "Added::<9, 31>")]
    #[serde(rename = "rehearsals")]
    pub restore_tests: StateRestoreTests,
    /// Empty in every response from the leader, because it contains the receivers' keys. Each
    /// manager reads the settings from its own store.
    #[serde(default, with = "Setting::<9, 740>")]
    pub audit: crate::cluster::audit::AuditSettings,
    /// The factor by which the [`Heartbeats`] timeouts are scaled for the cluster's size: a power
    /// of two up to [`SLOWDOWN_MAX`]. The leader chooses it.
    pub slowdown: u32,
    /// `None` until an admin first opens the port.
    #[serde(default, with = "Setting::<9, 680>")]
    pub access_port: Option<AccessPort>,
}

/// Maximum length of [`Cluster::former_managers`].
const FORMER_MANAGERS_MAX: usize = 64;

/// A node that has had a manager's certificate, and probably a copy of the store with the root's
/// key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerManager {
    pub node_id: NodeId,
    /// The node's name when it was demoted. The node may have been removed since.
    pub name: String,
    /// Whether the node had left Raft when the current [`RootRotation`] began, and so lacks the
    /// next root's key.
    pub is_being_shut_out: bool,
}

impl FormerManager {
    /// Returns advice for the user on what to rotate after the node's removal.
    pub fn advice(&self) -> String {
        format!(
            "node `{}` was a manager, and had access to every key and secret of the cluster. If \
             you don't trust the machine, replace the ACME account's key, the sites' keys and the \
             local root with `shoal cert rotate account sites local-root`, run `shoal swarm \
             unlock-key --rotate` (with autolock), and change the secrets. In any case run `shoal \
             swarm ca --rotate`, which clears this warning",
            self.name
        )
    }
}

/// The fence timeout to assume for nodes that were cut off before the cluster's timeouts changed.
/// It is the previous fence timeout, plus any increase in the node timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerFence {
    pub timeout_ms: u64,
    /// By this time, the last task with the former timeout has been killed.
    pub until: Timestamp,
}

impl Cluster {
    /// The root certificates that every node should currently trust.
    pub fn trust(&self) -> Trust {
        let other = self.root_rotation.as_ref().map(RootRotation::other);
        Trust {
            root_der: self.root_ca.certificate_der.clone(),
            other_root_der: other.map(|other| other.certificate_der.clone()),
        }
    }

    /// Records that a node is losing the manager role.
    pub fn note_demotion(&mut self, node_id: NodeId, name: String) {
        let former = &mut self.former_managers;
        former.retain(|manager| manager.node_id != node_id);
        former.push(FormerManager { node_id, name, is_being_shut_out: false });
        former.drain(..former.len().saturating_sub(FORMER_MANAGERS_MAX));
    }

    /// The external CAs that sign certificates with `root`.
    pub fn external_cas_of<'a>(&'a self, root: &'a RootCa) -> impl Iterator<Item = &'a ExternalCa> {
        let current = &self.root_ca.certificate_der;
        let all = self.spec.external_cas.iter();
        all.filter(move |external_ca| {
            *external_ca.root_der.as_ref().unwrap_or(current) == root.certificate_der
        })
    }

    /// The timeouts that are currently in effect.
    pub fn heartbeats(&self) -> Heartbeats {
        self.spec.heartbeats(self.slowdown)
    }

    /// Changes the settings.
    pub fn set_spec(&mut self, spec: ClusterSpec, now: Timestamp) {
        self.remember_fence(spec.heartbeats(self.slowdown), now, now);
        self.spec = spec;
    }

    /// Changes [`Self::slowdown`].
    pub fn set_slowdown(&mut self, slowdown: u32, now: Timestamp) {
        // A large cluster may be slow to apply the new factor, and its leader grants the longer
        // leases until then. So the change is given one fence timeout to take effect.
        let applied_by = now.plus(self.heartbeats().fence_timeout);
        self.remember_fence(self.spec.heartbeats(slowdown), now, applied_by);
        self.slowdown = slowdown;
    }

    fn remember_fence(&mut self, next: Heartbeats, now: Timestamp, applied_by: Timestamp) {
        let current = self.heartbeats();
        // The wait for fencing excludes the node timeout, because that has already elapsed when a
        // node is declared down. A node that is already down waited only for the old node timeout,
        // so any increase must be added.
        let rise = next.down_limit.saturating_sub(current.down_limit);
        if next.fence_timeout < current.fence_timeout || !rise.is_zero() {
            let timeout = self.longest_fence_timeout(now);
            self.former_fence = Some(FormerFence {
                timeout_ms: u64::try_from((timeout + rise).as_millis()).unwrap_or(u64::MAX),
                until: applied_by.plus(timeout + fencing::MARGIN),
            });
        }
    }

    /// The longest fence timeout that any node may be using at `now`.
    pub fn longest_fence_timeout(&self, now: Timestamp) -> Duration {
        let former = self.former_fence.filter(|former| now < former.until);
        let former = former.map(|former| Duration::from_millis(former.timeout_ms));
        self.heartbeats().fence_timeout.max(former.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
