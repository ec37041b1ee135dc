//! The cluster: its secrets, join tokens and backups, and the OpenAPI document.

use super::endpoint::{Binary, DockerObject, Endpoint, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The request header that carries the key of a backup.
pub const BACKUP_KEY_HEADER: &str = "X-Shoal-Backup-Key";
const BACKUP_KEY: &[(&str, &str)] =
    &[(BACKUP_KEY_HEADER, "The backup's key: `SWMKEY-1-` and 32 bytes in base64 without padding.")];

pub const UPDATE_SECRET: Endpoint<(), VersionQuery, DockerObject> = Endpoint::new(
    Method::Post,
    "/secrets/{name}/update",
    "Updates a secret like Docker's endpoint, but also accepts new data.",
)
.status(200);
pub const UPDATE_CONFIG: Endpoint<(), VersionQuery, DockerObject> = Endpoint::new(
    Method::Post,
    "/configs/{name}/update",
    "Updates a config like Docker's endpoint, but also accepts new data.",
)
.status(200);
pub const TOKENS: Endpoint<TokenStates> =
    Endpoint::new(Method::Get, "/tokens", "Shows whether the join tokens can still be used.");
pub const ROTATE_TOKEN: Endpoint<NewToken, RotateTokenQuery> =
    Endpoint::new(Method::Post, "/tokens/rotate", "Replaces the join token of one role.");
pub const CREATE_TOKEN: Endpoint<NewToken, CreateTokenQuery> = Endpoint::new(
    Method::Post,
    "/tokens/single-use",
    "Creates a join token that admits one node within ten minutes. The other tokens stay valid.",
);
pub const SURVIVOR: Endpoint<StateSummary> = Endpoint::new(
    Method::Get,
    "/swarm/survivor",
    "Summarizes the state that `init --force-new-cluster` would keep on this manager.",
);
pub const BACKUP: Endpoint<Binary, BackupQuery> =
    Endpoint::new(Method::Get, "/swarm/backup", "Returns the cluster's state, encrypted.")
        .headers(BACKUP_KEY);
pub const RESTORE: Endpoint<StateSummary, RestoreQuery, Binary> = Endpoint::new(
    Method::Post,
    "/swarm/restore",
    "Makes this node the only manager of the cluster in a backup.",
)
.headers(BACKUP_KEY);
pub const OPENAPI: Endpoint<serde_json::Value> =
    Endpoint::new(Method::Get, "/openapi.json", "Returns this document.");

/// The parameters of [`UPDATE_SECRET`] and [`UPDATE_CONFIG`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VersionQuery {
    /// The version of the object that the change is based on.
    pub version: u64,
}

/// The state of each role's join token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TokenStates {
    pub worker: TokenState,
    pub manager: TokenState,
}

/// Whether a join token can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    Valid,
    Expired,
    UsedUp,
}

/// The parameters of [`ROTATE_TOKEN`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RotateTokenQuery {
    pub role: Role,
    /// The new token expires after this many seconds.
    pub expires_seconds: Option<u64>,
    /// How many nodes may join with the new token.
    pub uses: Option<u64>,
}

/// The parameters of [`CREATE_TOKEN`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreateTokenQuery {
    pub role: Role,
}

/// A node's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Worker,
    Manager,
}

/// A join token.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NewToken {
    pub token: String,
}

/// The parameters of [`BACKUP`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupQuery {
    /// Without a quorum, back up this manager's state, which may lack the newest changes.
    #[serde(default)]
    pub force: bool,
}

/// The parameters of [`RESTORE`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreQuery {
    /// Only check and summarize the backup.
    #[serde(default)]
    pub dry_run: bool,
    /// As in `POST /swarm/init`.
    pub listen_addr: Option<String>,
    /// As in `POST /swarm/init`.
    pub advertise_addr: Option<String>,
}

/// The state that a recovered cluster starts from.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StateSummary {
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// The time of the latest change to any object in this state. Later changes are lost.
    pub changed_at: String,
    /// The names of the services.
    pub services: Vec<String>,
    pub nodes: usize,
    pub networks: usize,
    /// The number of secrets and configs.
    pub secrets: usize,
    /// The names of the managers that become workers.
    pub demoted: Vec<String>,
    /// The names of the previews. The lifetime of each starts again, and is at least a day.
    #[serde(default)]
    pub previews: Vec<String>,
}
