//! The cluster: its settings, and the requests that create, join and unlock it.

use super::labels::{Direction, HasSettings, LabelError, Transfer};
use super::node::{Availability, TlsInfo};
use super::settings::ClusterSettings;
use super::value::{Driver, Labels, Nanos, Sensitive, Time, Version};
use crate::define::{objects, optional_word};

objects! {
    /// The settings of the cluster. In an update, a numeric field that is absent or zero keeps its
    /// current value.
    pub struct SwarmSpec {
        /// Always `default`.
        name: String,
        labels: Labels,
        orchestration: Orchestration,
        raft: Raft,
        dispatcher: Dispatcher,
        task_defaults: TaskDefaults,
        encryption_config: EncryptionConfig,
    } omitempty {
        #[serde(rename = "CAConfig")]
        ca_config: Option<CaConfig>,
        shoal: ClusterSettings,
    }

    /// How many ended tasks the cluster keeps.
    pub struct Orchestration {} omitempty {
        /// The number of ended tasks to keep per slot. A negative value keeps all.
        task_history_retention_limit: Option<i64>,
    }

    /// When managers take snapshots, and their timing of elections.
    pub struct Raft {
        snapshot_interval: u64,
        log_entries_for_slow_followers: u64,
        election_tick: u32,
        heartbeat_tick: u32,
    } omitempty { keep_old_snapshots: Option<u64> }

    /// How often nodes send heartbeats.
    pub struct Dispatcher { heartbeat_period: Nanos }

    /// Not supported: each node's own log driver is the default.
    pub struct TaskDefaults {} omitempty { log_driver: Driver }

    /// Whether managers need the unlock key after a restart.
    pub struct EncryptionConfig {} omitempty { auto_lock_managers: Option<bool> }

    /// The settings of the cluster's certificate authority.
    pub struct CaConfig {
        node_cert_expiry: Nanos,
        /// Changing this number rotates the root CA.
        force_rotate: u64,
    } omitempty {
        #[serde(rename = "ExternalCAs")]
        external_cas: Vec<ExternalCa>,
        /// The root certificate to rotate to, in PEM. Responses never include it.
        #[serde(rename = "SigningCACert")]
        signing_ca_cert: String,
        #[serde(rename = "SigningCAKey")]
        signing_ca_key: Sensitive,
    }

    /// An external CA that signs the certificates of nodes.
    pub struct ExternalCa {
        /// `cfssl`.
        protocol: String,
        #[serde(rename = "URL")]
        url: String,
        options: Labels,
        /// The root certificate of this CA, in PEM. If empty, it is the cluster's root.
        #[serde(rename = "CACert")]
        ca_cert: String,
    }

    /// The cluster, as returned by `GET /swarm`.
    pub struct Swarm {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: Time,
        updated_at: Time,
        spec: SwarmSpec,
        #[serde(rename = "TLSInfo")]
        tls_info: TlsInfo,
        root_rotation_in_progress: bool,
        default_addr_pool: Vec<String>,
        subnet_size: u8,
        data_path_port: u16,
    } omitempty {
        /// The join tokens. `GET /info` omits them.
        join_tokens: Option<JoinTokens>,
    }

    /// The token that a joining node needs for each role.
    pub struct JoinTokens { worker: Sensitive, manager: Sensitive }

    /// The body of `POST /swarm/init`.
    pub struct InitRequest { spec: SwarmSpec } omitempty {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        /// 1024 or more; zero: the default.
        data_path_port: u16,
        force_new_cluster: bool,
        auto_lock_managers: bool,
        #[serde(deserialize_with = "optional_word")]
        availability: Option<Availability>,
        /// The blocks that networks get their subnets from.
        default_addr_pool: Vec<String>,
        /// The prefix length of those subnets, 8 to 29; zero: the default.
        subnet_size: u8,
    }

    /// The body of `POST /swarm/join`.
    pub struct JoinRequest { remote_addrs: Vec<String>, join_token: Sensitive } omitempty {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        #[serde(deserialize_with = "optional_word")]
        availability: Option<Availability>,
    }

    /// The body of `POST /swarm/unlock`, and the answer of `GET /swarm/unlockkey`.
    pub struct UnlockKey { unlock_key: Sensitive }
}

impl HasSettings for SwarmSpec {
    fn transfer(&mut self, direction: Direction) -> Result<(), LabelError> {
        self.shoal.transfer(&mut Transfer { labels: &mut self.labels, direction })
    }
}
