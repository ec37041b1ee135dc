//! Stacks: the versions that users have deployed, and the progress of the newest deployment.
//!
//! A version is stored as a sequence of [`StackPart`]s, because it may not fit into one Raft entry.
//! Parts have no effect until the [`Stack`] refers to their deployment, so that single write
//! commits the whole version. An object belongs to the stack that the store has
//! [recorded](crate::RecordedStack) for it.

pub mod command_line;
pub mod release;
pub mod variables;

use crate::codec::{Added, Setting};
use crate::primitives::redacted::Redacted;
use crate::secret::SecretSpec;
use crate::stack::release::Release;
use crate::stack::variables::Filling;
use crate::{
    Author, DeploymentId, Meta, NetworkId, NetworkSpec, SecretId, ServiceId, ServiceSpec, StackId,
    Timestamp, codec,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum encoded bytes of the items of one version.
pub const STACK_BYTES_MAX: u64 = 64 << 20;

/// The label that marks the volumes created by a preview. Its value is the id of the [`Stack`].
/// Labels are set only when a volume is created, so a volume that existed before the preview never
/// has this label.
pub const PREVIEW_LABEL: &str = "shoal.preview";

/// The label on a task's container that lists the task's
/// [`crate::spec::lifecycle::TaskTerms::depends_on`], separated by commas.
pub const DEPENDS_ON_LABEL: &str = "shoal.task.depends-on";

/// The maximum total size in bytes of the items in one request, and so in one Raft entry. An item
/// that exceeds this size is sent in a request of its own.
const PIECE_BYTES_MAX: u64 = 1 << 20;
const PIECE_ITEMS_MAX: usize = 1_000;

/// Bytes of the resolved file in one [`Content::File`].
const FILE_CHUNK_BYTES: usize = 256 << 10;

/// A stack that was deployed through the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    pub id: StackId,
    pub meta: Meta,
    pub name: String,
    pub current: StackVersion,
    /// The earlier versions that are kept, oldest first.
    pub earlier: Vec<StackVersion>,
    /// The state of the deployment of [`Self::current`].
    pub deployment: Deployment,
    /// The services that must restart because a dependency with `restart: true` got new tasks. Each
    /// maps to its `force_update` counter at that time. The restart stays pending until the counter
    /// has increased, even across deployments.
    pub due_restarts: BTreeMap<ServiceId, u64>,
    /// Set if the stack is a preview. That is decided when the stack is created, and never changes.
    #[serde(default, with = "Setting::<9, 760>")]
    pub expiry: Option<Expiry>,
    /// The stack's compatibility mode. It can change from Swarm to Compose, but never back.
    #[serde(default, with = "Setting::<10, 10>")]
    pub dialect: Dialect,
    /// Whether the leader is removing the stack's services, in reverse dependency order. A preview
    /// uses [`Expiry::is_removing`] instead.
    #[serde(default, with = "Setting::<11, 52>")]
    pub is_removing: bool,
}

/// Which defaults apply to the settings that a stack's file leaves out. The conversion of the file
/// turns those defaults into settings of the specs, and only the specs decide how a service runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Dialect {
    /// What `docker stack deploy` does.
    #[default]
    Swarm,
    /// What `docker compose up` does.
    Compose,
}

/// What a client needs to know about a stack before it converts the stack's files. It is also
/// available for a stack that does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StackBasis {
    /// The compatibility mode (`dialect`) of a file that specifies none.
    pub dialect: Dialect,
    /// Whether the stack already has services, and none of them requires the whole stack to run on
    /// one node.
    pub is_spread: bool,
    /// The volumes that the user has declared writable by several tasks at once.
    pub many_writers: Vec<String>,
    /// The volumes and images that were created from
    /// [paths of the project](crate::storage::uploaded_mount), most recently used first. Each image
    /// repository is listed once.
    pub path_sources: Vec<String>,
}

/// The expiry of a preview: when the leader removes it, together with the volumes that it created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// How long the preview lasts after each of its deployments.
    pub lifetime_ms: u64,
    pub at: Timestamp,
    /// Whether the removal has begun. Only a cluster recovery can stop a removal.
    pub is_removing: bool,
    /// Whether the removal was triggered by the expiry time rather than by a user.
    pub has_expired: bool,
}

impl Expiry {
    /// The expiry of a preview whose removal has not begun.
    pub const fn new(lifetime_ms: u64, at: Timestamp) -> Self {
        Self { lifetime_ms, at, is_removing: false, has_expired: false }
    }
}

/// One version of a stack. Its content is stored in the stack parts that have its `deployment_id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVersion {
    /// The version number, starting at 1. Redeploying the same content does not change it.
    pub number: u64,
    pub deployment_id: DeploymentId,
    pub created_at: Timestamp,
    pub author: Option<Arc<Author>>,
    /// How many parts the version has.
    pub parts: u32,
    pub bytes: u64,
    /// The version that this one restores, if it is a rollback.
    pub restores: Option<u64>,
    /// Whether the deployment of this version was rolled back (see [`Reversal`]).
    #[serde(default, with = "Added::<9, 240>")]
    pub is_rolled_back: bool,
    pub state: DeploymentState,
    /// The origin of this version's code. A rollback inherits the release of the version that it
    /// restores.
    #[serde(default, with = "Added::<9, 300>")]
    pub release: Release,
    /// The value of [`Stack::failure`] when the next version replaced this one. For the current
    /// version, it is filled in only in a view of the stack. It may include a task's output, and so
    /// may contain a password.
    #[serde(default, with = "Added::<10, 880>")]
    pub failure: Option<String>,
}

/// The current state or the final result of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentState {
    /// Networks, secrets and configs are being written.
    Preparing,
    /// Services are being given their new specs, or have not converged yet.
    Releasing,
    Completed,
    Failed,
    /// Another deployment took over before this one ended.
    Superseded,
}

/// The leader's record of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Deployment {
    pub options: DeployOptions,
    pub started_at: Timestamp,
    /// The user on whose behalf the leader performs the deployment's writes.
    pub author: Option<Arc<Author>>,
    /// The deployment's services, ordered so that each comes after its dependencies.
    pub members: Vec<Member>,
    /// Services that are still to be pruned.
    pub obsolete: Vec<ServiceId>,
    /// What was pruned so far, such as `service shop_old`.
    pub pruned: Vec<String>,
    /// An error that concerns the whole deployment: either why a network, secret or config could
    /// not be written (in which case no service is updated), or which route the deployment has
    /// broken.
    pub error: Option<String>,
    /// Set once the deployment starts to roll back. From then on, the deployment updates and prunes
    /// nothing more, and ends as failed.
    #[serde(default, with = "Added::<9, 241>")]
    pub reversal: Option<Reversal>,
    /// The name of the first one-off job that this deployment has run to completion, such as a
    /// migration.
    #[serde(default, with = "Added::<9, 242>")]
    pub completed_job: Option<String>,
    /// The progress of the canary. Only meaningful if [`DeployOptions::canary`] is set.
    #[serde(default, with = "Added::<9, 243>")]
    pub canary_stage: CanaryStage,
    /// Whether a non-admin started the deployment. If so, each step is limited to the permissions
    /// of a deployer of the stack.
    #[serde(default, with = "Setting::<9, 635>")]
    pub is_confined: bool,
    /// For a deployment by a non-admin: the allowed image patterns that its images matched. No
    /// registry has confirmed that those images are public.
    #[serde(default, with = "Added::<9, 802>")]
    pub image_allowances: Vec<String>,
    /// When the last deployment with [`DeployOptions::ignore_existing_data`] was replaced by a
    /// later deployment. If one of the stack's volumes was created by that time, the user chose to
    /// start it empty.
    #[serde(default, with = "Added::<10, 743>")]
    pub ignored_data_until: Option<Timestamp>,
    /// The services that may run two tasks on one volume during an update. They qualify because
    /// their nodes found no SQLite file when the version was committed.
    #[serde(default, with = "Added::<11, 160>")]
    pub volume_sharers: Vec<String>,
}

/// A rollback of a deployment's services to the versions that they had before the deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reversal {
    /// The name of the service that has failed. `None`: a user has aborted the deployment.
    pub cause: Option<String>,
    pub started_at: Timestamp,
}

/// The progress of a deployment's canary. An abort is recorded as a [`Reversal`] instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum CanaryStage {
    #[default]
    Starting,
    /// The canaries of all services have become ready. The deployment waits for a decision, without
    /// a timeout.
    Ready,
    /// Promotion has been decided, but the services' canaries have yet to be promoted.
    Promoting,
    /// The canary was promoted at this time, and the deployment continued as an ordinary one.
    Promoted(Timestamp),
}

/// A destructive effect of a deployment, which needs the user's consent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub kind: LossKind,
    /// The name of the service.
    pub service: String,
    /// What is lost, and how to keep it.
    pub text: String,
}

/// What a service loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossKind {
    /// A running service would lose its last route.
    LastRoute,
    /// The service would start without data that it has written.
    Data,
}

/// How a version is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeployOptions {
    /// Whether to remove the stack's objects that this version no longer declares.
    pub prune: bool,
    /// Whether [`Condition::Started`] is satisfied as soon as the dependency has its new spec.
    pub eager: bool,
    /// The deployment fails if it has not ended after this long.
    pub timeout_ms: Option<u64>,
    /// Deploys the version as a canary that gets this percentage of the requests, from 1 to 100,
    /// until it is promoted or aborted.
    #[serde(default, with = "Setting::<9, 244>")]
    pub canary: Option<u8>,
    /// Makes a new stack a preview with this lifetime. With `None`, an existing preview keeps its
    /// lifetime.
    #[serde(default, with = "Setting::<9, 761>")]
    pub expires_after_ms: Option<u64>,
    /// The user accepts that services start without their existing data, whether that data is in
    /// use now or in a backup.
    #[serde(default, with = "Added::<10, 220>")]
    pub ignore_existing_data: bool,
}

/// One service in a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// The service's id. `None` until the service exists.
    pub id: Option<ServiceId>,
    /// How many earlier specs the service had when the version was committed. Used to detect a
    /// change by somebody else. `None` if the service did not exist.
    pub earlier_specs: Option<u64>,
    pub stage: Stage,
    /// The deployment's change to the service. `None` if it has not changed the service.
    #[serde(default, with = "Added::<9, 245>")]
    pub change: Option<MemberChange>,
    /// Whether a [`Reversal`] rolls this service back, if the deployment has changed it. `None`
    /// until that is decided.
    #[serde(default, with = "Added::<9, 246>")]
    pub fate: Option<Fate>,
    #[serde(default, with = "Added::<9, 247>")]
    pub role: Role,
}

/// The change that a deployment has made to a service. The version numbers refer to the service's
/// own history, not the stack's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChange {
    /// The service version that the deployment created.
    pub version: u64,
    /// The service version to roll back to. `None` if the deployment created the service.
    pub returns_to: Option<u64>,
}

/// Whether a service is rolled back when its deployment is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    Returns,
    Stays(StayReason),
}

/// Why a service is not rolled back with its deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StayReason {
    /// The new version may have changed the service's files in a way that the old version can't
    /// read.
    HasData,
    /// The service is healthy, and the named job may have migrated a database for its new version.
    AfterJob(String),
    /// The service has no earlier version.
    IsNew,
    /// The service is a one-off job, which would run again with the old image.
    IsJob,
    /// Somebody has changed the service since the deployment released it.
    WasChanged,
    /// The service's earlier spec was rejected, for the given reason.
    Refused(String),
}

/// How a service is treated during a canary deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Role {
    /// The service is released normally, in dependency order.
    #[default]
    Ordinary,
    /// The service's new spec runs as a canary, and gets a share of the requests.
    Canary,
    /// The service keeps its old spec until the canary is promoted.
    Deferred,
}

/// The progress of one service in a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The service keeps its old spec until its dependencies are ready.
    Waiting,
    /// The service has its new spec.
    Released,
    Converged,
    /// The service got its new spec, and did not converge for the given reason.
    Failed(String),
    /// The service keeps its old spec for the given reason.
    Skipped(String),
}

/// One item of a version, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackPart {
    pub deployment_id: DeploymentId,
    /// Counts from 0, without gaps.
    pub index: u32,
    pub meta: Meta,
    /// The name of the stack.
    pub stack: String,
    /// The encoded size of the item when it arrived.
    pub bytes: u64,
    pub item: Item,
}

/// One declaration of a stack's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The item's source location as `FILE:LINE`, used as the prefix of errors about the item. May
    /// be empty.
    pub place: String,
    pub content: Content,
}

/// What an [`Item`] declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The next chunk of the resolved stack file. It may contain passwords.
    File(Redacted<String>),
    Network(Box<StackNetwork>),
    Secret(Box<StackSecret>),
    Service(Box<StackService>),
    /// The name of a service that belongs to an inactive Compose profile. Pruning does not remove
    /// it.
    Disabled(String),
    /// The tail of the version's build logs, visible to users who may deploy. The leader adds this
    /// item, from feature level 9 on.
    BuildLog(Redacted<String>),
    /// The next chunk of the resolved stack file, with placeholders instead of the variables'
    /// values. Requires feature level 10.
    Template(Redacted<String>),
    /// A batch of the version's interpolations (texts into which variables were substituted).
    /// Requires feature level 10.
    Fillings(Vec<Filling>),
}

/// A network that services of the stack use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackNetwork {
    /// The network id that this version's specs use. If the network's id has since changed, the
    /// network is looked up by name.
    pub id: NetworkId,
    pub spec: NetworkSpec,
    /// Whether the network must exist already. If so, only its name is used.
    pub is_external: bool,
}

/// A secret or config that the stack defines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackSecret {
    pub spec: SecretSpec,
    pub data: SecretData,
}

/// The data of a [`StackSecret`]. A stack version contains the data only until the secret has been
/// written to the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretData {
    New(Redacted<Vec<u8>>),
    /// The data was written as this revision of this secret.
    Written {
        id: SecretId,
        revision: u64,
    },
    /// The data is no longer known. The secret must exist, and keeps the data that it has.
    Unknown,
    /// The secret is managed outside the stack. It must exist, and only its kind and name are used.
    External,
}

/// A service of the stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackService {
    /// The service's spec, which refers to secrets and configs by name. If it has no registry
    /// credentials, the service keeps its current credentials.
    pub spec: ServiceSpec,
    /// Whether the stack file specifies no replica count, so that an existing service keeps its
    /// current count.
    pub keeps_replicas: bool,
    pub dependencies: Vec<Dependency>,
    /// The project builds the service's image.
    #[serde(default, with = "Added::<11, 161>")]
    pub is_built: bool,
}

/// An entry of `depends_on`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// The name of a service that comes earlier in the same version.
    pub service: String,
    pub condition: Condition,
    /// Whether a failure of this dependency keeps the dependent service from being released.
    pub required: bool,
    /// Whether the dependent service's tasks are replaced whenever the dependency gets new tasks.
    pub restart: bool,
}

/// The condition under which a dependency counts as satisfied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Each task has a container.
    Started,
    /// All tasks are serving or, for a job, have completed.
    Ready,
}

impl Stack {
    /// The versions that are kept, oldest first. The last is the current one.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = &StackVersion> {
        self.earlier.iter().chain([&self.current])
    }

    /// Returns why the deployment of the current version has failed or is rolling back.
    pub fn failure(&self) -> Option<String> {
        let Deployment { members, reversal, error, .. } = &self.deployment;
        let culprit = match reversal {
            Some(Reversal { cause: None, .. }) => return Some("it was aborted".to_owned()),
            Some(Reversal { cause: Some(name), .. }) => members.iter().find(|it| it.name == *name),
            None if self.current.state != DeploymentState::Failed => return None,
            None if error.is_some() => return error.clone(),
            None => {
                let failed = members.iter().find(|it| matches!(it.stage, Stage::Failed(_)));
                failed.or_else(|| members.iter().find(|it| matches!(it.stage, Stage::Skipped(_))))
            }
        };
        let Member { name, stage, .. } = culprit?;
        Some(match stage {
            Stage::Failed(why) | Stage::Skipped(why) => format!("`{name}`: {why}"),
            Stage::Waiting | Stage::Released | Stage::Converged => format!("`{name}` has failed"),
        })
    }

    /// The percentage of the requests that the deployment's canary gets, until it is promoted or
    /// aborted.
    pub fn undecided_canary(&self) -> Option<u8> {
        let deployment = &self.deployment;
        let is_undecided = self.current.state.is_running()
            && deployment.reversal.is_none()
            && matches!(deployment.canary_stage, CanaryStage::Starting | CanaryStage::Ready);
        deployment.options.canary.filter(|_| is_undecided)
    }
}

/// The reason as a clause, such as `it has data`.
impl std::fmt::Display for StayReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::HasData => f.write_str("it has data, so it is never rolled back automatically"),
            Self::AfterJob(job) => write!(
                f,
                "it did not fail, and its previous version may not work with the changes made by \
                 job `{job}`"
            ),
            Self::IsNew => f.write_str("it is new, so it has no earlier version"),
            Self::IsJob => f.write_str("a rollback never runs a job again"),
            Self::WasChanged => f.write_str("another command has changed it in the meantime"),
            Self::Refused(why) => write!(f, "it can't be rolled back: {why}"),
        }
    }
}

impl DeploymentState {
    /// Whether the leader still works on the deployment.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Preparing | Self::Releasing)
    }
}

impl Item {
    /// Splits a resolved file into items.
    pub fn of_file(text: &str) -> Vec<Self> {
        Self::of_text(text, Content::File)
    }

    /// Splits a text into chunks, and returns one item per chunk.
    pub fn of_text(mut text: &str, content: fn(Redacted<String>) -> Content) -> Vec<Self> {
        let mut items = Vec::new();
        while !text.is_empty() {
            let (chunk, rest) = text.split_at(text.floor_char_boundary(FILE_CHUNK_BYTES));
            let content = content(Redacted(chunk.to_owned()));
            items.push(Self { place: String::new(), content });
            text = rest;
        }
        items
    }

    /// Packs a version's interpolations into items. Returns at least one item even if there are no
    /// interpolations, to show that they were recorded.
    pub fn of_fillings(fillings: impl Iterator<Item = Filling>) -> Vec<Self> {
        let item = |all| Self { place: String::new(), content: Content::Fillings(all) };
        let mut items = Vec::new();
        let mut open = Vec::new();
        let mut bytes = 0;
        for filling in fillings {
            bytes += codec::encode(&filling).map_or(0, |encoded| encoded.len());
            open.push(filling);
            if bytes > FILE_CHUNK_BYTES {
                items.push(item(std::mem::take(&mut open)));
                bytes = 0;
            }
        }
        items.push(item(open));
        items
    }

    /// The item's interpolations, if its content is `Content::Fillings`.
    pub fn fillings(&self) -> Option<&[Filling]> {
        if let Content::Fillings(all) = &self.content { Some(all) } else { None }
    }

    /// Whether this item only records where the values in the other items came from.
    pub const fn is_about_variables(&self) -> bool {
        matches!(self.content, Content::Template(_) | Content::Fillings(_))
    }

    /// Returns the encoded size. An item that can't be encoded counts as larger than any stack.
    pub fn bytes(&self) -> u64 {
        codec::encode(self).map_or(STACK_BYTES_MAX + 1, |bytes| bytes.len() as u64)
    }

    /// Returns the service that this item declares, if any.
    pub fn service(&self) -> Option<&StackService> {
        if let Content::Service(service) = &self.content { Some(service) } else { None }
    }

    /// Returns the build log that this item contains, if any.
    pub fn build_log(&self) -> Option<&str> {
        if let Content::BuildLog(log) = &self.content { Some(&log.0) } else { None }
    }

    /// Whether the item contains a secret's data or registry credentials.
    pub fn has_secret_data(&self) -> bool {
        match &self.content {
            Content::Secret(secret) => matches!(secret.data, SecretData::New(_)),
            Content::Service(service) => service.spec.registry_auth.is_some(),
            Content::File(_)
            | Content::Network(_)
            | Content::Disabled(_)
            | Content::Template(_)
            | Content::Fillings(_)
            | Content::BuildLog(_) => false,
        }
    }

    /// Removes the secret data and registry credentials that [`Self::has_secret_data`] detects.
    pub fn forget_secret_data(&mut self) {
        match &mut self.content {
            Content::Secret(secret) if matches!(secret.data, SecretData::New(_)) => {
                secret.data = SecretData::Unknown;
            }
            Content::Service(service) => service.spec.registry_auth = None,
            Content::Secret(_)
            | Content::File(_)
            | Content::Network(_)
            | Content::Disabled(_)
            | Content::Template(_)
            | Content::Fillings(_)
            | Content::BuildLog(_) => {}
        }
    }
}

/// Splits items into batches that each fit into a request. Returns the batches to stage before the
/// commit, and the last batch, which is sent with the commit.
pub fn pieces(items: Vec<Item>) -> (Vec<Vec<Item>>, Vec<Item>) {
    let mut staged = Vec::new();
    let mut open = Vec::new();
    let mut bytes = 0;
    for item in items {
        let size = item.bytes();
        if !open.is_empty() && (bytes + size > PIECE_BYTES_MAX || open.len() == PIECE_ITEMS_MAX) {
            staged.push(std::mem::take(&mut open));
            bytes = 0;
        }
        bytes += size;
        open.push(item);
    }
    (staged, open)
}
