//! Stacks: the versions that users have deployed, and how far the newest has come.
//!
//! A version is a row of [`StackPart`]s, because it may not fit into one Raft entry. Parts have no
//! effect until the [`Stack`] names their deployment, and that one write makes the whole version
//! count. An object belongs to the stack that the store has [recorded](crate::RecordedStack) for
//! it.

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

/// The label by which a preview knows the volumes that it has made itself. Its value is the id of
/// the [`Stack`]. A volume gets labels only when it is created, so one that was there before never
/// has it.
pub const PREVIEW_LABEL: &str = "shoal.preview";

/// The label of a task's container that has its [`crate::spec::lifecycle::TaskTerms::depends_on`],
/// separated by commas.
pub const DEPENDS_ON_LABEL: &str = "shoal.task.depends-on";

/// The maximum number of bytes of the items in one request, and so in one Raft entry. A larger item
/// travels alone.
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
    /// Services whose dependency with `restart: true` got new tasks, each with its `force_update`
    /// at that time. The restart is due until that number has grown, also if it takes another
    /// deployment.
    pub due_restarts: BTreeMap<ServiceId, u64>,
    /// Set if the stack is a preview. That is decided when the stack is created, and never changes.
    #[serde(default, with = "Setting::<9, 760>")]
    pub expiry: Option<Expiry>,
    /// The stack's compatibility mode can change from Swarm's to Compose's, and never back.
    #[serde(default, with = "Setting::<10, 10>")]
    pub dialect: Dialect,
    /// The leader is removing the stack's services, in the reverse order of their dependencies. A
    /// preview has [`Expiry::is_removing`] instead.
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

/// What a client has to know of a stack before it converts the files. The stack need not exist.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StackBasis {
    /// The compatibility mode (`dialect`) of a file that specifies none.
    pub dialect: Dialect,
    /// The stack has services, and none of them asks for the whole stack to run on one node.
    pub is_spread: bool,
    /// The volumes of which the user has said that several tasks may write them.
    pub many_writers: Vec<String>,
    /// The volumes and images that [paths of the project](crate::storage::uploaded_mount) have
    /// become, the most recently used first. Each repository is there once.
    pub path_sources: Vec<String>,
}

/// When the leader removes a preview, together with the volumes that it has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// How long the preview lasts after each of its deployments.
    pub lifetime_ms: u64,
    pub at: Timestamp,
    /// The removal has begun, and only a recovery of the cluster stops it.
    pub is_removing: bool,
    /// The removal has begun because the time was up, and not by a user's wish.
    pub has_expired: bool,
}

impl Expiry {
    /// The expiry of a preview whose removal has not begun.
    pub const fn new(lifetime_ms: u64, at: Timestamp) -> Self {
        Self { lifetime_ms, at, is_removing: false, has_expired: false }
    }
}

/// One version of a stack. Its content is the parts with its `deployment_id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVersion {
    /// Counts from 1. Deploying the same content again keeps the number.
    pub number: u64,
    pub deployment_id: DeploymentId,
    pub created_at: Timestamp,
    pub author: Option<Arc<Author>>,
    /// How many parts the version has.
    pub parts: u32,
    pub bytes: u64,
    /// The version that this one restores, if it is a rollback.
    pub restores: Option<u64>,
    /// Its deployment has had a [`Reversal`].
    #[serde(default, with = "Added::<9, 240>")]
    pub is_rolled_back: bool,
    pub state: DeploymentState,
    /// Where it came from. A rollback has the release of the version that it restores.
    #[serde(default, with = "Added::<9, 300>")]
    pub release: Release,
    /// What [`Stack::failure`] was when the next version came. The current version has it only in
    /// a view of its stack. It may quote a task, and so hold a password.
    #[serde(default, with = "Added::<10, 880>")]
    pub failure: Option<String>,
}

/// How a deployment stands or has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentState {
    /// Networks, secrets and configs are being written.
    Preparing,
    /// Services are being released, or have not converged yet.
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
    /// The leader writes in this user's name.
    pub author: Option<Arc<Author>>,
    /// The services, each after those that it depends on.
    pub members: Vec<Member>,
    /// Services that are still to be pruned.
    pub obsolete: Vec<ServiceId>,
    /// What was pruned so far, such as `service shop_old`.
    pub pruned: Vec<String>,
    /// Why a network, secret or config could not be written, so that no service is released. Or
    /// which route the deployment has broken.
    pub error: Option<String>,
    /// Set once the deployment goes back. It then releases and prunes nothing more, and ends as
    /// failed.
    #[serde(default, with = "Added::<9, 241>")]
    pub reversal: Option<Reversal>,
    /// The name of the first one-off job that this deployment has run to completion, such as a
    /// migration.
    #[serde(default, with = "Added::<9, 242>")]
    pub completed_job: Option<String>,
    /// How far the canary has come. This has a meaning only with [`DeployOptions::canary`].
    #[serde(default, with = "Added::<9, 243>")]
    pub canary_stage: CanaryStage,
    /// Somebody who is no admin has made the deployment. Each of its steps is then limited to what
    /// a deployer of the stack may do.
    #[serde(default, with = "Setting::<9, 635>")]
    pub is_confined: bool,
    /// If the deployment is confined, the allowed patterns that its images matched. No registry has
    /// confirmed that those images are public.
    #[serde(default, with = "Added::<9, 802>")]
    pub image_allowances: Vec<String>,
    /// When the last deployment with [`DeployOptions::ignore_existing_data`] was followed by
    /// another. The stack's volumes from before have begun empty by the user's choice.
    #[serde(default, with = "Added::<10, 743>")]
    pub ignored_data_until: Option<Timestamp>,
    /// The services whose updates may run two tasks on one volume. Their nodes had found no SQLite
    /// file when the version was committed.
    #[serde(default, with = "Added::<11, 160>")]
    pub volume_sharers: Vec<String>,
}

/// The return of a deployment's services to the versions that they had before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reversal {
    /// The name of the service that has failed. `None`: a user has aborted the deployment.
    pub cause: Option<String>,
    pub started_at: Timestamp,
}

/// How far the canary of a deployment has come. An abort is a [`Reversal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum CanaryStage {
    #[default]
    Starting,
    /// The canaries of all services have become ready. The deployment waits for a decision, without
    /// a timeout.
    Ready,
    /// The decision is made, and the canaries of the services are still to be promoted.
    Promoting,
    /// The deployment has gone on as an ordinary one since this time.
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
    /// The service runs, and would have no route left.
    LastRoute,
    /// The service would start without data that it has written.
    Data,
}

/// How a version is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeployOptions {
    /// Remove what the version no longer has.
    pub prune: bool,
    /// [`Condition::Started`] holds as soon as the other service has its new spec.
    pub eager: bool,
    /// The deployment fails if it has not ended after this long.
    pub timeout_ms: Option<u64>,
    /// Try the version on this percentage of the requests, from 1 to 100, until it is promoted or
    /// aborted.
    #[serde(default, with = "Setting::<9, 244>")]
    pub canary: Option<u8>,
    /// Makes a new stack a preview with this lifetime. `None` leaves a preview the lifetime that it
    /// has.
    #[serde(default, with = "Setting::<9, 761>")]
    pub expires_after_ms: Option<u64>,
    /// The user accepts that services start without data that they have now, or that backups have.
    #[serde(default, with = "Added::<10, 220>")]
    pub ignore_existing_data: bool,
}

/// One service in a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// `None` until the service exists.
    pub id: Option<ServiceId>,
    /// How many earlier specs the service had at the commit, which shows a change by somebody else.
    /// `None`: the service did not exist.
    pub earlier_specs: Option<u64>,
    pub stage: Stage,
    /// `None` while the deployment has not changed the service.
    #[serde(default, with = "Added::<9, 245>")]
    pub change: Option<MemberChange>,
    /// What a [`Reversal`] does to a service with a change. `None` until that is decided.
    #[serde(default, with = "Added::<9, 246>")]
    pub fate: Option<Fate>,
    #[serde(default, with = "Added::<9, 247>")]
    pub role: Role,
}

/// What a deployment has done to a service. The numbers are those of the service's own history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChange {
    /// The version that the service has got.
    pub version: u64,
    /// The version that it goes back to. `None`: the deployment has created the service.
    pub returns_to: Option<u64>,
}

/// Whether a service goes back with its deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    Returns,
    Stays(StayReason),
}

/// Why a service does not go back with its deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StayReason {
    /// The new version may have changed the service's files in a way that the old version can't
    /// read.
    HasData,
    /// The service serves well, and the job of this name may have changed a database for it.
    AfterJob(String),
    /// The service has no earlier version.
    IsNew,
    /// The service is a one-off job, which would run again with the old image.
    IsJob,
    /// Somebody has changed the service since the deployment released it.
    WasChanged,
    /// Its earlier spec is refused, for the given reason.
    Refused(String),
}

/// What a service does while its deployment has a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Role {
    /// The service is released in its turn.
    #[default]
    Ordinary,
    /// Its new spec is tried on a share of the requests.
    Canary,
    /// The service keeps its old spec until the canary is promoted.
    Deferred,
}

/// How far a service has come in a deployment.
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
    /// `FILE:LINE`, which begins the errors about it; may be empty.
    pub place: String,
    pub content: Content,
}

/// What an [`Item`] declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The next chunk of the resolved file, which may hold passwords.
    File(Redacted<String>),
    Network(Box<StackNetwork>),
    Secret(Box<StackSecret>),
    Service(Box<StackService>),
    /// The name of a service of another profile, which pruning leaves alone.
    Disabled(String),
    /// The end of the logs of the version's builds, for those who may deploy. The leader adds it,
    /// from feature level 9 on.
    BuildLog(Redacted<String>),
    /// The next chunk of the resolved file with placeholders in place of the values of variables,
    /// from feature level 10 on.
    Template(Redacted<String>),
    /// Some of the texts into which variables were filled, from feature level 10 on.
    Fillings(Vec<Filling>),
}

/// A network that services of the stack use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackNetwork {
    /// The id in the specs of this version. If the network has another one by then, it is found by
    /// its name.
    pub id: NetworkId,
    pub spec: NetworkSpec,
    /// Whether the network must exist already. If so, only its name counts.
    pub is_external: bool,
}

/// A secret or config that the stack defines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackSecret {
    pub spec: SecretSpec,
    pub data: SecretData,
}

/// The data of a [`StackSecret`]. A version holds it only until the secret is written.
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
    /// The secret is not the stack's. It must exist, and only its kind and name count.
    External,
}

/// A service of the stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackService {
    /// Refers to secrets and configs by name. Without registry credentials, the service keeps those
    /// that it has.
    pub spec: ServiceSpec,
    /// The file gives no number of replicas, so a service that exists keeps its current number.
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
    /// Whether new tasks of the dependency give the dependent service new tasks too.
    pub restart: bool,
}

/// When a dependency is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Each task has a container.
    Started,
    /// All tasks serve, or those of a job have completed.
    Ready,
}

impl Stack {
    /// The versions that are kept, oldest first. The last is the current one.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = &StackVersion> {
        self.earlier.iter().chain([&self.current])
    }

    /// Why the deployment of the current version has failed, or goes back.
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
                "it has not failed itself, and its previous version may not work with what the job `{job}` has changed"
            ),
            Self::IsNew => f.write_str("it is new, so it has no earlier version"),
            Self::IsJob => f.write_str("a rollback never runs a job again"),
            Self::WasChanged => f.write_str("another command has changed it meanwhile"),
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
    /// The items that hold a resolved file.
    pub fn of_file(text: &str) -> Vec<Self> {
        Self::of_text(text, Content::File)
    }

    /// The items that hold the chunks of a text.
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

    /// The items that hold a version's interpolations. There is always one, which shows that they
    /// were recorded.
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

    /// Whether it only says where the values in the other items came from.
    pub const fn is_about_variables(&self) -> bool {
        matches!(self.content, Content::Template(_) | Content::Fillings(_))
    }

    /// Returns the encoded size. An item that can't be encoded counts as larger than any stack.
    pub fn bytes(&self) -> u64 {
        codec::encode(self).map_or(STACK_BYTES_MAX + 1, |bytes| bytes.len() as u64)
    }

    /// The service that it declares, if it declares one.
    pub fn service(&self) -> Option<&StackService> {
        if let Content::Service(service) = &self.content { Some(service) } else { None }
    }

    /// The log that it holds, if it holds one.
    pub fn build_log(&self) -> Option<&str> {
        if let Content::BuildLog(log) = &self.content { Some(&log.0) } else { None }
    }

    /// Whether it holds the data of a secret or the credentials of a registry.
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

    /// Removes what [`Self::has_secret_data`] finds.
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

/// Splits items into pieces that each fit into a request. Returns those that are staged first, and
/// the last one, which travels with the commit.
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
