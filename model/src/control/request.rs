//! The requests of the control API, each with the type of its response.

mod levels;
#[macro_use]
mod macros;
mod steering;

use super::builds::{BuildPlan, WantedBuild};
use super::plan::{NodeLoss, ServicePlan};
use super::progress::{
    Deployed, LockedStack, PreviewView, ServiceProgress, StackSummary, StackView,
};
use super::replacement::Replacement;
use super::response::Response;
use super::review::{PlannedChange, Review};
use super::view::{Explanation, NetworkView, NodeNetworkView, NodeView, RouteView, ServiceView};
use crate::access::{
    CredentialDigest, Grant, GrantChange, IdentityKind, IdentityView, NewCredential,
};
use crate::cluster::node::NodeSpec;
use crate::codec::Added;
use crate::ingress::certificate::{AcmeSettings, Certificate, Issuers, KeyKind};
use crate::ingress::{IngressNodesChange, IngressNodesView, LeaveProgress};
use crate::monitoring::alert::{Receiver, ReceiverSpec, Silence, SilenceSpec};
use crate::network::{Attachment, AttachmentRequest, NetworkSpec};
use crate::primitives::error::ReportedError;
use crate::primitives::id::{CredentialId, IdentityId, ReceiverId, SilenceId};
use crate::primitives::redacted::Redacted;
use crate::secret::{SecretKind, SecretSpec};
use crate::stack::release::Release;
use crate::stack::{DeployOptions, Item};
use crate::storage::checks::CheckOutcome;
use crate::storage::policy::ClusterBackupPolicy;
use crate::storage::status::{BackupChoice, MadeBackup};
use crate::volume::credentials::Credentials;
use crate::volume::restore::{BackupList, Goal, Pick, RestoreAnswer};
use crate::volume::{DataSource, Repository, VolumePolicy};
use crate::{
    Cluster, ClusterSpec, ContainerId, DeploymentId, NetworkId, NodeId, OperationId, Secret,
    SecretId, ServiceId, ServiceSpec, Task, TaskId, Timestamp, Version, Volume, VolumeId,
};
use serde::{Deserialize, Serialize};
pub use steering::Steering;

/// A request to the managers. This trait defines the response type for both callers and handlers.
pub trait Request: Into<ControlRequest> {
    type Response: Response;
}

// The order of the rows is the order on the wire: append only.
requests! {
    /// Returns the cluster object. It contains keys and secrets, so only managers may request it.
    GetCluster -> Cluster;
    /// Changes the cluster's settings, and optionally rotates its join tokens.
    UpdateCluster {
        /// The version of the object that this update is based on.
        version: Version,
        spec: Box<ClusterSpec>,
        /// Make a new worker token.
        rotate_worker_token: bool,
        /// Make a new manager token.
        rotate_manager_token: bool,
        /// Expiry of tokens that are rotated.
        token_expires_at: Option<Timestamp>,
        /// How many times the rotated tokens may be used.
        token_uses: Option<u64>,
        rotate_unlock_key: bool,
        /// A CA supplied by the user, which the cluster should rotate to.
        signing_ca: Option<crate::cluster::RootCa>,
        /// Confirms that the user has received this unlock key.
        received_unlock_key: Option<crate::cluster::UnlockKey>,
    } -> ();
    /// Lists all nodes, and indicates which is the leader.
    ListNodes -> Vec<NodeView>;
    GetNode(NodeId) -> NodeView;
    /// Updates a node's labels, availability and role.
    UpdateNode {
        id: NodeId,
        /// The version of the object that this update is based on.
        version: Version,
        spec: Box<NodeSpec>,
    } -> ();
    /// Removes a node that is down or, with `force`, any node.
    RemoveNode {
        id: NodeId,
        /// Whether to remove the node even if it is up.
        force: bool,
    } -> ();
    ListServices -> Vec<ServiceView>;
    GetService(ServiceId) -> ServiceView;
    CreateService {
        /// The caller chooses the id, so that a repeated request creates only one service.
        id: ServiceId,
        spec: Box<ServiceSpec>,
        /// Whether to refuse a second writer of a volume even in the cases where Docker's clients
        /// only get a warning.
        #[serde(default, with = "Added::<10, 240>")]
        is_strict: bool,
    } -> ServiceId;
    UpdateService {
        id: ServiceId,
        /// The version of the object that this update is based on.
        version: Version,
        /// The new spec; ignored for a rollback.
        spec: Box<ServiceSpec>,
        /// Return to the previous spec instead.
        rollback: bool,
        /// Run the spec as a canary on this percentage of the requests, without replacing any task
        /// yet.
        canary: Option<u8>,
        /// Refuse a second writer of a volume even where Docker's clients only get a warning, as in
        /// [`CreateService`]. A rollback then returns to the previous version, and undoes no
        /// scaling.
        #[serde(default, with = "Added::<10, 241>")]
        is_strict: bool,
    } -> ();
    /// Remove a service and its tasks.
    RemoveService(ServiceId) -> ();
    /// Lists all tasks, or only those of one service or one node.
    ListTasks {
        /// If set, lists only the tasks of this service.
        service_id: Option<ServiceId>,
        /// If set, lists only the tasks on this node.
        node_id: Option<NodeId>,
        /// Whether [one-off tasks](crate::task::one_off) are listed too.
        #[serde(default, with = "Added::<9, 322>")]
        with_one_offs: bool,
    } -> Vec<Task>;
    GetTask(TaskId) -> Task;
    /// Explains why a service's tasks are not in their desired state.
    ExplainService(ServiceId) -> Explanation;
    /// All volumes of the cluster.
    ListVolumes -> Vec<Volume>;
    /// Removes the record of a volume that no task uses.
    RemoveVolume {
        id: VolumeId,
    } -> ();
    /// Starts an operation on a volume's data. The caller tracks its progress in the volume's
    /// status.
    ReplaceVolumeData {
        volume_id: VolumeId,
        /// The caller chooses the id, so that a repeated request starts one operation.
        id: OperationId,
        source: DataSource,
        /// The target node. With `None`, the leader chooses: for a failover, the node with the best
        /// copy; for a move, another node that fits; otherwise the primary node, if it is
        /// reachable.
        target: Option<NodeId>,
        /// The operator confirms that the primary node is switched off, which is required while it
        /// is unreachable.
        holder_is_off: bool,
        /// The operator accepts two risks: the volumes of a task may not be crash-consistent with
        /// each other afterwards, and a disk has newer data than the data that will be used.
        #[serde(default, with = "Added::<9, 3>")]
        force: bool,
    } -> ();
    /// Lists all multi-host networks.
    ListNetworks -> Vec<NetworkView>;
    GetNetwork(NetworkId) -> NetworkView;
    CreateNetwork {
        /// The caller chooses the id, so that a repeated request creates only one network.
        id: NetworkId,
        spec: Box<NetworkSpec>,
    } -> NetworkId;
    /// Remove a network that nothing uses.
    RemoveNetwork(NetworkId) -> ();
    /// Give a container of the calling node addresses in attachable networks. A repeated request
    /// returns the same ones.
    AttachContainer {
        container_id: ContainerId,
        name: String,
        attachments: Vec<AttachmentRequest>,
    } -> Attachment;
    /// The container of the calling node has left all of its networks: its interfaces are gone.
    DetachContainer(ContainerId) -> ();
    /// Returns every node's report on the WireGuard mesh. The leader answers from memory.
    NetworkCheck -> Vec<NodeNetworkView>;
    /// Makes every node, or one node, generate a new WireGuard key now.
    RotateNetworkKeys {
        /// If set, only this node makes a new key.
        node_id: Option<NodeId>,
    } -> ();
    /// Lists secrets and configs, without their older revisions. The data of secrets is never
    /// included.
    ListSecrets {
        /// If set, lists only the secret or config with this id.
        id: Option<SecretId>,
        /// Whether the answer includes the data of configs.
        config_data: bool,
    } -> Vec<Secret>;
    CreateSecret {
        /// The caller chooses the id, so that a repeated request creates only one secret.
        id: SecretId,
        spec: Box<SecretSpec>,
        data: Redacted<Vec<u8>>,
    } -> ();
    UpdateSecret {
        id: SecretId,
        /// The version of the object that this update is based on.
        version: Version,
        spec: Box<SecretSpec>,
        data: Option<Redacted<Vec<u8>>>,
        /// Whether changed data creates a new revision. If false, changed data is rejected, as in
        /// Docker.
        new_revision: bool,
    } -> ();
    /// Remove a secret or config that no service uses.
    RemoveSecret {
        id: SecretId,
        /// Also refuse if the secret would be needed to roll back an unfinished update.
        #[serde(default, with = "Added::<11, 51>")]
        is_strict: bool,
    } -> ();
    /// Predicts the effect of these changes on each service that they touch. Nothing is written.
    #[derive(Default)]
    PlanChanges {
        remove: Vec<ServiceId>,
        networks: Vec<CreateNetwork>,
        /// The secrets to create. If a secret's id exists already, that secret gets the data.
        secrets: Vec<CreateSecret>,
        /// The services to create. If a service's name exists already, that service gets the spec.
        services: Vec<CreateService>,
        /// The services that get their previous specs.
        roll_back: Vec<ServiceId>,
        /// If set, the services in `roll_back` get the version with this number instead.
        roll_back_to: Option<u64>,
    } -> Vec<ServicePlan>;
    SteerService {
        id: ServiceId,
        steering: Steering,
    } -> ();
    /// Finds a service by id, name, or unique id prefix. The other `Find…` requests work the same
    /// way.
    FindService(String) -> ServiceView;
    FindNode(String) -> NodeView;
    FindNetwork(String) -> NetworkView;
    FindTask(String) -> Task;
    FindVolume(String) -> Volume;
    FindSecret {
        kind: SecretKind,
        text: String,
    } -> SecretId;
    /// Lists the tasks that have had at least one container exit.
    ListRepairedTasks -> Vec<Task>;
    GetProgress(ServiceId) -> ServiceProgress;
    /// The stack with this name.
    GetStack(String) -> StackView;
    /// The content of a version, without secret data.
    GetStackVersion {
        name: String,
        number: u64,
    } -> Vec<Item>;
    /// Uploads one of the [pieces](crate::stack::pieces) of a stack version. A staged piece has no
    /// effect until the version is deployed, and expires otherwise.
    StageStack {
        name: String,
        id: DeploymentId,
        /// How many items of the version were staged before `items`.
        first: u32,
        items: Vec<Item>,
    } -> ();
    /// Validates a stack version and commits it. The leader then rolls it out.
    DeployStack {
        name: String,
        /// The caller chooses the id, so that a repeated request creates only one version.
        id: DeploymentId,
        /// The stack's current deployment at the time the caller began. If another deployment has
        /// replaced it since, this request is refused.
        follows: Option<DeploymentId>,
        /// How many items were staged before `items`.
        staged: u32,
        items: Vec<Item>,
        options: DeployOptions,
        /// The number of the earlier version whose content this deployment restores.
        restores: Option<u64>,
        /// Only predict the effect.
        plan: bool,
        /// Where the version came from. A rollback ignores this field, and takes the release of the
        /// version that it restores.
        #[serde(default, with = "Added::<9, 301>")]
        release: Release,
        /// The tail of the logs of the builds that produced the images.
        #[serde(default, with = "Added::<9, 302>")]
        build_log: Option<Redacted<String>>,
        /// The compatibility mode (`dialect`) in which the file was read.
        #[serde(default, with = "crate::codec::Setting::<10, 11>")]
        dialect: crate::stack::Dialect,
        /// Restores each new volume from the newest backup with its name, or from its snapshot
        /// whose id starts with one of these prefixes.
        #[serde(default, with = "crate::codec::Setting::<10, 363>")]
        from_backups: Option<Vec<String>>,
        /// The backup listings that the leader asked for in earlier responses to this request.
        #[serde(default, with = "Added::<10, 364>")]
        lists: crate::volume::earlier::EarlierLists,
        /// The paths that are treated as uploaded bind mounts although the stack file does not
        /// declare them as such. Data that tasks have written to them is not replaced.
        #[serde(default, with = "Added::<10, 200>")]
        guessed_paths: Vec<String>,
        /// The services that a rollback neither changes nor prunes.
        #[serde(default, with = "Added::<10, 242>")]
        spared: Vec<String>,
        /// `None` leaves the stored variables as they are.
        #[serde(default, with = "crate::codec::Setting::<10, 520>")]
        variables: Option<Box<crate::stack::variables::TakenVariables>>,
        /// The losses that the user accepts, by kind and service. `None` means that the client
        /// can't prompt the user, so the leader refuses only the losses that version 0.3.0 refuses.
        #[serde(default, with = "Added::<11, 162>")]
        accepted_losses: Option<Vec<(crate::stack::LossKind, String)>>,
        /// See [`crate::stack::Deployment::volume_sharers`]. The leader sets it.
        #[serde(default, with = "Added::<11, 163>")]
        volume_sharers: Vec<String>,
    } -> Deployed;
    RollBackStack {
        name: String,
        id: DeploymentId,
        /// The version to return to. `None` means the last earlier version that completed.
        to: Option<u64>,
        options: DeployOptions,
        plan: bool,
        /// Revert secrets to their data in that version. A 0.1.0 leader always does so.
        #[serde(default, with = "Added::<9, 251>")]
        restores_secrets: bool,
        /// The services with data that are rolled back too. A 0.2.0 leader rolls back all of them.
        #[serde(default, with = "Added::<10, 243>")]
        included: Vec<String>,
        /// The backup listings that the leader asked for in earlier responses to this request.
        #[serde(default, with = "Added::<10, 965>")]
        lists: crate::volume::earlier::EarlierLists,
    } -> Deployed;
    /// Stops the deployment of the stack with this name, and deletes its version history. The
    /// stack's objects are not removed.
    RemoveStack(String) -> ();
    /// The certificates of routes, without their keys.
    ListCertificates -> Vec<Certificate>;
    /// The settings of certificates and the local CA, without keys.
    GetIssuers -> Issuers;
    /// Replaces the settings of certificates.
    SetAcmeSettings(Box<AcmeSettings>) -> ();
    /// Schedules this host's certificate for immediate renewal, and resets its back-off.
    RenewCertificate(String) -> ();
    /// All routes, or those of one host together with their backends.
    ListRoutes {
        host: Option<crate::route::Host>,
    } -> Vec<RouteView>;
    /// Lets one node join within ten minutes. The cluster's two permanent tokens stay as they are.
    CreateJoinToken {
        role: crate::NodeRole,
        /// The caller generates the secret, so that a repeated request creates only one token.
        secret: Redacted<String>,
    } -> ();
    /// Cancels the operation on a volume, unless it has switched to the new data already. If there
    /// is no operation, cancels the volume's backup and its repository check.
    CancelVolumeOperation(VolumeId) -> ();
    UpdateVolume {
        id: VolumeId,
        /// The policy that this update is based on. The volume's version can't be used to detect
        /// conflicts, because every standby copy changes it.
        before: Box<VolumePolicy>,
        policy: Box<VolumePolicy>,
    } -> ();
    /// Backs up a volume now, by its policy. The caller tracks progress in the volume's status.
    BackUpVolume {
        volume_id: VolumeId,
        /// The caller chooses the id, so that a repeated request makes one backup.
        id: OperationId,
        /// Only the current retention policy decides which earlier backups are kept. Admins only.
        #[serde(default, with = "crate::codec::Setting::<10, 343>")]
        applies_to_earlier: bool,
    } -> ();
    /// Creates a volume from a backup. If the restore fails, the volume stays unavailable and shows
    /// the error until it is removed or the request is repeated.
    RestoreNewVolume {
        volume_id: VolumeId,
        id: OperationId,
        name: String,
        /// The node to use. If `None`, the leader chooses one.
        node_id: Option<NodeId>,
        repository: Repository,
        choice: BackupChoice,
    } -> ();
    /// Returns the credentials of a volume backup repository. They are meant for a manager's
    /// daemon, which never shows them to users.
    GetBackupCredentials(Repository) -> Credentials;
    /// Sets the backup policy for the cluster's own state. `None` turns these backups off.
    SetClusterBackup(Option<Box<ClusterBackupPolicy>>) -> ();
    /// Schedules an immediate backup of the cluster's state. The leader's daemon performs it.
    BackUpCluster(OperationId) -> ();
    /// The leader's daemon reports the result of a backup of the cluster's state.
    EndClusterBackup {
        id: OperationId,
        outcome: Result<MadeBackup, ReportedError>,
    } -> ();
    /// Has the leader spread the tasks of these services evenly over the nodes. An empty list means
    /// all services whose tasks can be moved.
    RebalanceServices(Vec<ServiceId>) -> ();
    /// Predicts the effect of [`RebalanceServices`] on each service whose tasks would move.
    PlanRebalance(Vec<ServiceId>) -> Vec<ServicePlan>;
    /// Predicts the effect of draining these nodes on each service that it touches.
    PlanDrain {
        nodes: Vec<NodeId>,
        /// Whether the nodes' volumes are moved to other nodes first.
        move_volumes: bool,
    } -> Vec<ServicePlan>;
    /// Predicts the impact of losing this node.
    PlanNodeLoss(NodeId) -> NodeLoss;
    /// Lists the alert receivers. Their keys are omitted, and each URL is reduced to its server.
    ListReceivers -> Vec<Receiver>;
    AddReceiver {
        /// The caller chooses the id, so that a repeated request adds only one receiver.
        id: ReceiverId,
        spec: Box<ReceiverSpec>,
    } -> ();
    /// Removes the receiver with this name.
    RemoveReceiver(String) -> ();
    /// Sends one test message to the named receiver, and fails unless the receiver accepts it.
    TestReceiver(String) -> ();
    /// The silences that have not ended.
    ListSilences -> Vec<Silence>;
    AddSilence {
        /// The caller chooses the id, so that a repeated request adds only one silence.
        id: SilenceId,
        spec: SilenceSpec,
        duration: std::time::Duration,
    } -> ();
    /// Removes the silence whose id begins with this text.
    RemoveSilence(String) -> ();
    /// Acknowledges the last failover of this volume, and of the volumes that failed over with it.
    AcknowledgeFailover(VolumeId) -> ();
    /// Selects backups and starts restoring them. The caller tracks progress in each volume's
    /// status.
    RestoreVolumes {
        /// The caller chooses the id, so that a repeated request starts each restore once.
        id: OperationId,
        goal: Goal,
        /// The repository of the named volume. The other volumes of its group may have their own
        /// repositories.
        repository: Repository,
        pick: Pick,
        /// Backups after this time are ignored. A time in whole seconds includes all of that
        /// second.
        until: Option<Timestamp>,
        /// The node to use. If `None`, the leader chooses one.
        node_id: Option<NodeId>,
        /// The operator confirms that the primary nodes are switched off, which is required while
        /// they are unreachable.
        holder_is_off: bool,
        /// The operator accepts that the volumes of a task may not be crash-consistent with each
        /// other afterwards.
        force: bool,
        /// The backup listings that the leader asked for in earlier responses to this request.
        lists: Vec<BackupList>,
        /// The time given in the first response that asked for `lists`. The listings may lack
        /// backups that finished after this time.
        listed_at: Timestamp,
    } -> RestoreAnswer;
    /// Runs a restore test of a volume's newest backup now. The caller tracks progress in the
    /// volume's status.
    RehearseVolume {
        volume_id: VolumeId,
        /// The caller chooses the id, so that a repeated request makes one restore test.
        id: OperationId,
    } -> ();
    /// Adopts data on a node's disk for the volume. The caller tracks that in the volume's status.
    AdoptVolume {
        /// If the cluster has no volume with this id, the volume is created.
        volume_id: VolumeId,
        name: String,
        /// The caller chooses the id, so that a repeated request starts one operation.
        id: OperationId,
        /// The node that has the data. `None` selects the only node that has retained this data, or
        /// else the primary node.
        node_id: Option<NodeId>,
        data: crate::storage::found::LocalData,
        /// As in [`ReplaceVolumeData`].
        holder_is_off: bool,
        /// As in [`ReplaceVolumeData`].
        force: bool,
    } -> ();
    /// The operator confirms that this unreachable node is switched off, so that no volume waits
    /// for the node to report the generation markers on its disk.
    DeclareNodeOff(NodeId) -> ();
    /// Checks a volume's repository now. The caller tracks progress in the volume's status.
    CheckRepository {
        volume_id: VolumeId,
        /// The caller chooses the id, so that a repeated request makes one check.
        id: OperationId,
    } -> ();
    /// Schedules an immediate check of the cluster's repository and a restore test of its backup.
    /// The leader's daemon performs both.
    CheckClusterBackup(OperationId) -> ();
    /// The leader's daemon reports the result of a check of the cluster's repository.
    EndClusterCheck {
        id: OperationId,
        /// The repository that was checked.
        location: String,
        outcome: Result<CheckOutcome, ReportedError>,
    } -> ();
    /// The leader's daemon reports the result of a restore test of the cluster's backup.
    EndClusterRehearsal {
        id: OperationId,
        /// The repository that was read.
        location: String,
        outcome: Result<(), ReportedError>,
    } -> ();
    /// Returns the warnings about applying this spec to a service. Nothing is written.
    ReviewService {
        spec: Box<ServiceSpec>,
        /// Whether the spec is one of the service's earlier specs.
        rollback: bool,
    } -> Vec<String>;
    /// Replaces keys that a former manager may have kept, and returns the steps left for the user.
    /// Site keys change when their next certificates are issued, which the caller can track in
    /// [`Certificate::exposed`].
    RotateCertificateKeys(KeyKind) -> Vec<String>;
    /// Lists the routes that Traefik labels would open or keep closed with these settings, once
    /// reviewed. Nothing is written.
    PlanLabelRoutes {
        settings: Box<crate::route::traefik::TraefikSettings>,
    } -> Vec<crate::route::traefik::LabelRoute>;
    /// Checks whether a change is allowed, and returns warnings about it for the user. Nothing is
    /// written.
    ReviewChange {
        change: PlannedChange,
        /// The user accepts the risks for which the change would otherwise be refused.
        force: bool,
    } -> Review;
    /// The volumes that must be moved off this node before it is drained, because replicas are
    /// bound to them.
    ListHeldVolumes(NodeId) -> Vec<Volume>;
    /// Makes a [one-off task](crate::task::one_off) of a service.
    CreateOneOff {
        /// The caller chooses the id, so that a repeated request makes one task.
        id: TaskId,
        service_id: ServiceId,
        /// The replica whose volumes and placeholders the task gets. `None` means the first.
        slot: Option<u64>,
        /// The node to use. If `None`, the leader chooses one.
        node_id: Option<NodeId>,
        spec: Box<crate::task::one_off::OneOffSpec>,
    } -> ();
    /// Stops a one-off task and deletes its record. Succeeds if the task no longer exists.
    RemoveOneOff(TaskId) -> ();
    /// Promotes the canary of the stack with this name. The leader then finishes the deployment.
    PromoteStack(String) -> ();
    /// Rolls back the unfinished deployment of the stack with this name.
    AbortStack(String) -> ();
    /// The ingress nodes, and which of them are in service.
    GetEntrance -> IngressNodesView;
    ChangeEntrance(Box<IngressNodesChange>) -> ();
    /// Takes an ingress node out of service. The caller repeats the request until the response says
    /// that the node may leave.
    LeaveEntrance {
        node_id: NodeId,
        /// How long the node stays out of service once it may leave, unless its daemon restarts.
        hold: std::time::Duration,
    } -> LeaveProgress;
    /// [`LeaveEntrance`] for the calling node, which may be a worker, and whose proxy is about to
    /// stop.
    LeaveForShutdown -> LeaveProgress;
    /// Returns the routes' host names with their DNS records.
    GetDnsRecords -> crate::ingress::dns_name::RecordsView;
    /// Tells the leader to replace a host name's existing address or alias records with the
    /// cluster's records.
    AdoptDnsName(crate::route::Host) -> ();
    /// Lists the data on this node, and what happens to it if another machine replaces the node.
    PlanReplacement(NodeId) -> Replacement;
    /// Decides for which platforms and on which nodes each of these images is built, assuming that
    /// the calling node coordinates the builds.
    PlanBuilds(Vec<WantedBuild>) -> Vec<BuildPlan>;
    ChangeAudit(crate::cluster::audit::AuditChange) -> ();
    /// A manager's daemon reports that it stores audit records, and any problem with them.
    ReportAudit(Option<crate::cluster::audit::AuditTrouble>) -> ();
    /// All identities, without the digests of their credentials.
    ListIdentities -> Vec<IdentityView>;
    CreateIdentity {
        /// The caller chooses the id, so that a repeated request creates only one identity.
        id: IdentityId,
        name: String,
        kind: IdentityKind,
        grants: Vec<Grant>,
        /// `None` means the default lifetime for a token, and no expiry for other kinds.
        lifetime: Option<std::time::Duration>,
        /// The identity's first credential: an invitation for a person, or the token for a token
        /// identity.
        credential: Option<NewCredential>,
    } -> IdentityView;
    /// Issues a new invitation to the person with this name, replacing any earlier invitation.
    InviteAgain {
        name: String,
        invitation: NewCredential,
    } -> IdentityView;
    ChangeGrants {
        name: String,
        change: GrantChange,
    } -> IdentityView;
    /// Removes an identity with its credentials.
    RemoveIdentity {
        name: String,
        /// If set, the request fails unless the identity is a token.
        only_token: bool,
    } -> ();
    /// Exchanges an invitation for a certificate. The response contains only that credential. A
    /// manager sends this as root, on behalf of a client that has not logged in yet.
    RedeemInvitation {
        invitation: CredentialDigest,
        certificate: CredentialDigest,
        /// See [`crate::access::Credential::device`].
        device: String,
    } -> IdentityView;
    /// Stores the digest of a login link's code, with which the caller can log in from a browser.
    CreateBrowserLink(CredentialDigest) -> ();
    /// Exchanges a link's code for a session, which expires no later than the credential that
    /// created the link. A manager sends this as root, for a client that has not logged in yet.
    RedeemBrowserLink {
        link: CredentialDigest,
        session: CredentialDigest,
    } -> IdentityView;
    /// Removes the caller's own credential.
    LogOut -> ();
    /// Removes a credential of the identity with this name.
    RemoveCredential {
        name: String,
        id: CredentialId,
    } -> ();
    /// Succeeds if the caller may run commands in this task, copy its files and reach its ports.
    /// Nothing is written.
    MayEnter(TaskId) -> ();
    /// Returns the access port's settings, and the addresses at which it is reachable.
    GetAccessPort -> crate::access::port::PortView;
    /// Opens the access port. A setting that is `None` stays as it was.
    OpenAccessPort {
        number: Option<u16>,
        name: Option<crate::route::Host>,
        removes_name: bool,
        /// The root certificate to replace, in DER. The access port gets a new root only if it
        /// still has this one, so a repeated request replaces it only once.
        retired_root: Option<Vec<u8>>,
    } -> ();
    /// Closes the access port, and keeps its settings.
    CloseAccessPort -> ();
    /// Lists the exceptions that admins have granted to stacks.
    ListAllowances -> Vec<crate::access::allowance::Allowance>;
    /// Changes the exception for some stacks, and returns warnings for the admin.
    ChangeAllowance {
        stacks: crate::access::StackPattern,
        /// The entries to add to the exception. Each replaces an existing entry about the same
        /// thing.
        allow: Vec<crate::access::allowance::Allowed>,
        disallow: Vec<crate::access::allowance::Allowed>,
    } -> Vec<String>;
    /// Lists the OpenID Connect providers, sorted by name and without their client secrets.
    ListProviders -> Vec<crate::access::oidc::Provider>;
    /// Like [`ListProviders`], but includes the client secrets. They are meant for a manager's
    /// daemon, which never shows them to users.
    GetLoginProviders -> Vec<crate::access::oidc::Provider>;
    AddProvider {
        /// The caller chooses the id, so that a repeated request adds only one provider.
        id: crate::primitives::id::ProviderId,
        spec: Box<crate::access::oidc::ProviderSpec>,
        /// If a provider with this name, issuer and purpose exists, update its other settings and
        /// keep its users.
        replace: bool,
    } -> ();
    /// Removes a provider, and returns notes about the removal for the admin.
    RemoveProvider {
        name: String,
        /// Also remove the provider's users. Without this, the provider must have no users.
        force: bool,
    } -> Vec<String>;
    /// Opens a session for the identity whose rule matches a token. A manager sends this as root,
    /// on behalf of a client that has not logged in yet.
    LogInByProvider {
        token: Box<crate::access::oidc::VerifiedToken>,
        /// Only the identity with this name is tried.
        user: Option<String>,
        session: CredentialDigest,
    } -> crate::access::oidc::ProviderLogin;
    /// Succeeds if the caller may build images for the stack of this name. Nothing is written.
    MayBuild(String) -> ();
    /// Lists the previews, which are stacks that expire.
    ListPreviews -> Vec<PreviewView>;
    /// Lists the stacks in which the caller is a deployer, but which only admins can change (locked
    /// stacks).
    ListLockedStacks -> Vec<LockedStack>;
    /// The stacks that were deployed through the leader, by name.
    ListStacks -> Vec<StackSummary>;
    /// Returns the information that a client needs about the stack with this name before it
    /// converts the stack's files into a new version.
    GetStackBasis(String) -> crate::stack::StackBasis;
    /// The variables of the stack with this name.
    GetVariables(String) -> crate::stack::variables::VariablesView;
    /// Edits a stack's variables, and returns notes about the edit for the user.
    EditVariables(crate::stack::variables::VariableEdit) -> Vec<String>;
    /// Returns the names of the stack's secrets whose data does not match these fingerprints.
    CompareSecrets {
        stack: String,
        fingerprints: Redacted<std::collections::BTreeMap<String, String>>,
    } -> Vec<String>;
    /// Records that the data of a bind-mounted host path is on this node. Nothing is copied.
    AssignPath {
        path: String,
        node_id: NodeId,
        /// The node that had this data before, if several nodes have their own data at the path.
        from: Option<NodeId>,
    } -> ();
    /// Chooses which of several machines with the same node key acts as that node.
    ChooseMachine {
        node_id: NodeId,
        /// The chosen machine's address, or its id if another machine has the same address.
        machine: String,
    } -> ();
    /// Accepts a repository's current content, even if it differs from the backup catalog.
    AcceptBackups {
        /// The volume whose backups are accepted. `None` means the backups of the cluster's state,
        /// and also marks a restored cluster as production.
        volume_id: Option<VolumeId>,
    } -> ();
    /// Checks whether backups exist for the volumes that a service would create with this spec.
    /// Nothing is written, and the response contains only warnings and a halt.
    ReviewNewVolumes {
        spec: Box<ServiceSpec>,
        /// The backup listings that the leader asked for in earlier responses to this request.
        lists: crate::volume::earlier::EarlierLists,
    } -> Deployed;
    /// Like [`RemoveStack`], unless the stack's services depend on each other. In that case the
    /// leader first removes the services in reverse dependency order, and also removes the stack's
    /// unused networks, secrets and configs.
    TearDownStack(String) -> ();
    /// Records that a completed deployment broke a route. Rollbacks then skip that deployment.
    FailDeployment {
        stack: String,
        /// Nothing changes unless this is the stack's current deployment.
        id: DeploymentId,
        reason: String,
    } -> ();
}

impl UpdateCluster {
    /// Creates an update request that leaves `cluster` unchanged.
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            version: cluster.meta.version,
            spec: Box::new(cluster.spec.clone()),
            rotate_worker_token: false,
            rotate_manager_token: false,
            token_expires_at: None,
            token_uses: None,
            rotate_unlock_key: false,
            signing_ca: None,
            received_unlock_key: None,
        }
    }
}

#[cfg(test)]
mod tests;
