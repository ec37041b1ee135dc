//! The API's interfaces to the daemon. The daemon implements all of them, and tests use their own
//! implementations to simulate a cluster.

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use shoal_history::audit::AuditLog;
use shoal_image::{Digest, Distribution, Reference, RegistryAuth};
use shoal_model::access::Access;
use shoal_model::access::{Actor, Authenticated, CredentialDigest, LoginRefusal};
use shoal_model::cluster::audit::{AuditSettings, Named, Noun};
use shoal_model::cluster::{RootCa, UnlockKey};
use shoal_model::control::{ControlRequest, ControlResponse, WatchEvent, WatchRequest};
use shoal_model::messages::images::{Needs, SecondCopy};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::RpcError;
use shoal_model::{
    Availability, Cluster, ClusterId, ClusterSpec, Node, NodeId, NodeRole, ServiceId,
};
use shoal_model::{Network, NetworkId, Secret, SecretId};
use shoal_transport::query::Nodes;
use shoal_wire::v1::cluster::StateSummary;
use std::net::IpAddr;
use std::sync::Arc;

/// The frames of an answer of the managers: one frame, or the pages of a list.
pub type ControlFrames = BoxStream<'static, Result<ControlResponse, RpcError>>;

/// Whether this node is part of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LocalState {
    #[default]
    Inactive,
    /// A join is under way.
    Pending,
    /// Part of a cluster.
    Active,
    /// Part of a cluster, but something is wrong.
    Error(String),
    /// The unlock key is needed.
    Locked,
}

impl LocalState {
    /// Returns the state's name in Docker's API.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Error(_) => "error",
            Self::Locked => "locked",
        }
    }
}

/// This node's cluster membership and role.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalNode {
    /// Whether the node belongs to a cluster.
    pub state: LocalState,
    /// The node's id in its cluster.
    pub node_id: Option<NodeId>,
    pub cluster_id: Option<ClusterId>,
    pub role: NodeRole,
    /// Whether a manager runs in this daemon, and can therefore answer control requests.
    pub control_available: bool,
    /// Whether this machine is kept out of the cluster because another one has this node's
    /// identity. `state` is then an error, which says what to do.
    pub is_kept_out: bool,
    /// Why the manager is not running, on a node that should run one.
    pub manager_fault: Option<String>,
    /// The address at which other nodes reach this node.
    pub advertise_addr: Option<IpAddr>,
    /// The managers that this node knows.
    pub managers: Vec<ManagerPeer>,
    /// Labels of the engine, set on the daemon's command line.
    pub engine_labels: Vec<String>,
}

/// `swarm init`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InitOptions {
    /// `IP[:PORT]` or `INTERFACE[:PORT]`; empty: the daemon's own setting.
    pub listen_addr: String,
    /// The address that other nodes use, in the form of the listen address. If it is empty, the
    /// daemon chooses.
    pub advertise_addr: String,
    /// `IP` or `INTERFACE` for traffic between containers; empty: the advertised address.
    pub data_path_addr: String,
    /// Whether to recover from a lost quorum by starting a new single-manager cluster from the
    /// existing state.
    pub force_new_cluster: bool,
    pub spec: ClusterSpec,
    /// The user's own certificate authority.
    pub signing_ca: Option<RootCa>,
    /// The node's initial availability.
    pub availability: Availability,
}

/// `swarm join`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinOptions {
    /// `IP[:PORT]` or `INTERFACE[:PORT]`; empty: the daemon's own setting.
    pub listen_addr: String,
    /// The address that other nodes use, in the form of the listen address. If it is empty, the
    /// daemon chooses.
    pub advertise_addr: String,
    /// `IP` or `INTERFACE` for traffic between containers; empty: the advertised address.
    pub data_path_addr: String,
    /// `HOST:PORT` of managers.
    pub remote_addrs: Vec<String>,
    pub token: shoal_model::cluster::Redacted<String>,
    /// The node's initial availability.
    pub availability: Availability,
}

/// A backup of the cluster's state in a repository.
#[derive(Debug)]
pub struct StateRepository {
    pub location: String,
    pub credentials: shoal_model::volume::credentials::Credentials,
    /// A prefix of the snapshot's id. `None` selects the newest snapshot.
    pub snapshot: Option<String>,
}

/// The outcome of [`ImageOps::push_image`].
#[derive(Debug)]
pub struct ImagePush {
    pub digest: Digest,
    /// For each node, its name and the number of image bytes that it lacked.
    pub nodes: Vec<(String, Result<u64, RpcError>)>,
}

/// Operations on the node's membership: creating, joining, leaving and recovering a cluster.
#[async_trait]
pub trait LifecycleOps: Send + Sync + 'static {
    /// Returns this node's current membership state. Many requests call this, so it must be cheap.
    fn local(&self) -> LocalNode;

    /// Waits, with a timeout, until a daemon that has just started has rejoined its cluster.
    async fn resumed(&self) {}

    /// Creates a new cluster with this node. The API has checked that the node is not in a cluster.
    async fn init(&self, options: InitOptions) -> Result<NodeId, RpcError>;

    /// Joins a cluster. The API has checked that the node is in none.
    async fn join(&self, options: JoinOptions) -> Result<(), RpcError>;

    /// Leaves the cluster; a manager only with `force`.
    async fn leave(&self, force: bool) -> Result<(), RpcError>;

    /// Decrypts the keys of a locked manager.
    async fn unlock(&self, key: UnlockKey) -> Result<(), RpcError>;

    /// Returns once this manager's keys are sealed according to the cluster's settings.
    async fn settle_keys(&self) -> Result<(), RpcError>;

    /// Summarizes the state that `ForceNewCluster` would keep.
    async fn preview_new_cluster(&self) -> Result<StateSummary, RpcError>;

    /// Returns the cluster's state, sealed with `key`. Without a quorum, `force` is required.
    async fn backup(&self, key: UnlockKey, force: bool) -> Result<Vec<u8>, RpcError>;

    /// Validates a backup. If `options` are given, also restores the cluster from it, with this
    /// node as the only manager.
    async fn restore(
        &self,
        backup: Vec<u8>,
        key: UnlockKey,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError>;

    /// As [`Self::restore`], from a repository and with the images in it.
    async fn restore_from(
        &self,
        from: StateRepository,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError>;

    /// Formats a join token, which contains the digest of the cluster's root certificate and the
    /// secret for `role`.
    fn join_token(&self, cluster: &Cluster, role: NodeRole) -> String;
}

/// Sends requests to the managers and to other nodes.
#[async_trait]
pub trait ControlOps: Send + Sync + 'static {
    /// Asks the managers on behalf of `actor`, whom the store records as the author of any change.
    /// The request is carried out even if the future is dropped.
    async fn control(
        &self,
        actor: Actor,
        request: ControlRequest,
    ) -> Result<ControlFrames, RpcError>;

    /// Looks a credential up in this manager's own copy of the store. That is cheap enough for each
    /// request.
    fn authenticate(&self, digest: &CredentialDigest) -> Result<Authenticated, LoginRefusal>;

    /// Completes once `login` is no longer valid: it has expired, was removed or has lost a role,
    /// or this manager can no longer verify it.
    fn login_ended(&self, login: Authenticated) -> futures_util::future::BoxFuture<'static, ()>;

    /// Watches the store of this node's manager, as far as `actor` may see it.
    fn watch(
        &self,
        actor: Actor,
        request: WatchRequest,
    ) -> Result<BoxStream<'static, Result<WatchEvent, RpcError>>, RpcError>;

    /// Returns the nodes in this manager's local copy of the store, which needs no quorum. On a
    /// node that is not a manager, the list is empty.
    fn known_nodes(&self) -> Vec<Node>;

    /// Returns the handle for querying nodes. A node without a manager can query only itself.
    fn nodes(&self) -> Nodes;
}

/// The images of the cluster.
#[async_trait]
pub trait ImageOps: Send + Sync + 'static {
    /// Resolves an image name to the image that a service would run. `None` if only the registry
    /// can resolve it.
    async fn resolve_image(
        &self,
        name: Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Option<Distribution>, RpcError>;

    /// Copies an image to each of `nodes` that is not down.
    async fn push_image(&self, name: Reference, nodes: Vec<Node>) -> Result<ImagePush, RpcError>;

    /// Copies the image with this manifest, which another node has built for any platform, to this
    /// manager. It is listed as `name` with that digest.
    async fn collect_image(&self, name: Reference, manifest: Digest) -> Result<(), RpcError>;

    /// Returns the images and volumes on this node that services need. This also works while the
    /// managers are unreachable.
    async fn needs(&self) -> Result<Needs, RpcError>;

    /// Whether the images of a service would survive the loss of a node.
    async fn second_copy(&self, service_id: ServiceId) -> Result<SecondCopy, RpcError>;
}

/// The daemon's settings, status and metrics.
#[async_trait]
pub trait StatusOps: Send + Sync + 'static {
    /// The configuration in force.
    fn settings(&self) -> Arc<crate::settings::DaemonSettings>;

    /// Returns the current problems: those of the cluster if this node runs a manager, otherwise
    /// those of this machine. It covers only the stacks that `access` may see.
    async fn status(&self, access: &Access) -> Result<shoal_wire::v1::status::Status, RpcError>;

    /// Completes once the conditions or the leader in [`Self::status`] may have changed since this
    /// call.
    fn status_changed(&self) -> futures_util::future::BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns the daemon's metrics in the Prometheus text format.
    async fn metrics(&self) -> String;
}

/// Access to this node's audit log, and to lookups in its manager's local copy of the store. No
/// method blocks.
pub trait AuditOps: Send + Sync + 'static {
    fn log(&self) -> &AuditLog;

    /// Whether requests are recorded now. `None` on a node that is no manager. Called on each
    /// request: it must be cheap.
    fn is_recording(&self) -> Option<bool>;

    /// Returns the audit settings, or `None` if this node runs no manager.
    fn settings(&self) -> Option<AuditSettings>;

    /// Looks up a secret or config by id, for a request that does not include its name.
    fn secret(&self, id: SecretId) -> Option<Arc<Secret>>;

    /// Looks up a network by id, for a request that does not include its name.
    fn network(&self, id: NetworkId) -> Option<Arc<Network>>;

    /// Finds the object that a request refers to by name, id or id prefix, regardless of who may
    /// see it.
    fn find(&self, noun: Noun, text: &str) -> Option<Named>;

    /// The name of the identity that has this credential, even if it has expired.
    fn owner(&self, digest: &CredentialDigest) -> Option<String>;

    /// Returns the stack of the service, network, volume, secret, config or stack with this name or
    /// full id, or of that service's task. The outer `None` means that no such object exists.
    fn stack_of(&self, name: &str) -> Option<Option<String>>;
}
