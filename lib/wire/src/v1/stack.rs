//! Stacks: deployments that the leader carries out, and the versions that it keeps.

use super::endpoint::{Binary, DockerObject, Endpoint, Lines, Method};
use super::image::SecondCopy;
use super::plan::ServicePlan;
use super::progress::Progress;
use super::service::Explanation;
use super::variables::{Filling, TakenVariables};
use crate::define::with_schema::{objects, words};
use crate::docker::network::NetworkCreate;
use crate::docker::secret::SecretSpec;
use crate::docker::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum bytes of the body of [`DEPLOY`].
pub const DEPLOY_BYTES_MAX: usize = 128 << 20;

pub const DEPLOY: Endpoint<Deployed, (), DeployRequest> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/deploy",
    "Commits a version of a stack atomically. The leader then deploys it.",
);
pub const UPLOAD_FILES: Endpoint<UploadedFiles, FilesQuery, Binary> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/files",
    "Uploads a file or directory of the stack's project as an image, for its services to mount. \
     The body is a tar archive in which that file or directory is called `content`.",
);
pub const ROLL_BACK: Endpoint<Deployed, (), RollbackRequest> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/rollback",
    "Deploys an earlier version of a stack again.",
);
pub const PROMOTE: Endpoint = Endpoint::new(
    Method::Post,
    "/stacks/{name}/promote",
    "Promotes the canary of a stack. The leader then finishes the deployment.",
);
pub const ABORT: Endpoint = Endpoint::new(
    Method::Post,
    "/stacks/{name}/abort",
    "Aborts the canary or the unfinished deployment of a stack. The leader then rolls its \
     services back.",
);
pub const FAIL: Endpoint<(), (), DeploymentFailure> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/fail",
    "Marks the completed deployment of a stack as failed, because it has broken a route. Nothing is rolled back, but later \
     rollbacks skip that version. This needs feature level 11.",
);
pub const STACKS: Endpoint<Vec<StackSummary>> = Endpoint::new(
    Method::Get,
    "/stacks",
    "Lists the stacks by name, each with its newest version. Stacks that Docker's client has deployed have no versions, \
     and are left out.",
);
pub const STATUS: Endpoint<StackStatus> = Endpoint::new(
    Method::Get,
    "/stacks/{name}",
    "Lists the kept versions of a stack, and shows the progress of the newest.",
);
pub const BASIS: Endpoint<StackBasis> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/basis",
    "Returns the information that a client needs to convert the files of a stack. The stack need \
     not exist.",
);
pub const PROBE_ROUTES: Endpoint<Vec<RouteProbe>> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/probes",
    "Sends a `GET` for the path of each route of a stack to one of its tasks, and returns the responses. Routes without a ready \
     task, and those of services with `x-judge: off`, are left out. The first 50 routes are probed.",
);
pub const PREVIEWS: Endpoint<Vec<Preview>> = Endpoint::new(
    Method::Get,
    "/previews",
    "Lists the stacks that expire, including those that no longer have services.",
);
pub const LOCKED_STACKS: Endpoint<Vec<LockedStack>> = Endpoint::new(
    Method::Get,
    "/locked-stacks",
    "Lists the locked stacks, which only admins can change or enter. Only stacks in which the \
     caller is a deployer or an admin are included.",
);
pub const WATCH_STACK: Endpoint<Lines<StackUpdate>> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/watch",
    "Streams the status of a stack after each change, and about once a second. The stream ends \
     when the deployment has ended and its images have been copied to a second node, or when this \
     manager can't continue.",
);
pub const CONTENT: Endpoint<StackContent, ContentQuery> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/content",
    "Returns the resolved file of a version, with its images and the versions of its secrets.",
);
pub const BUILD_LOG: Endpoint<BuildLog, ContentQuery> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/build-log",
    "Returns the end of the build logs of a stack version.",
);
pub const FORGET: Endpoint<(), ForgetQuery> = Endpoint::new(
    Method::Delete,
    "/stacks/{name}",
    "Stops a stack's deployment and deletes its version history. Without `ordered`, its services \
     and other objects are kept.",
);

words! {
    /// The compatibility mode: whether the settings that a stack's file omits get the defaults of
    /// `docker stack deploy` or of `docker compose up`.
    pub enum Dialect { Swarm = "swarm", Compose = "compose" }

    /// The state that a service in `depends_on` must reach before the dependent service is
    /// released.
    pub enum DependencyCondition {
        Started = "service_started",
        Healthy = "service_healthy",
        Completed = "service_completed_successfully",
    }

    /// `superseded` means that another deployment took over before this one ended.
    pub enum DeploymentState {
        Preparing = "preparing",
        Releasing = "releasing",
        Completed = "completed",
        Failed = "failed",
        Superseded = "superseded",
    }

    /// A service that is `waiting` or `skipped` has its old spec. In the other stages it has the
    /// new one.
    pub enum Stage {
        Waiting = "waiting",
        Released = "released",
        Converged = "converged",
        Failed = "failed",
        Skipped = "skipped",
    }

    /// The version that a service runs, compared with the newest deployment. `both`: an update, a
    /// rollback or a canary is unfinished. `job`: it is a one-off job that the deployment has
    /// started. `other`: another command has changed it. `nothing`: it does not exist.
    pub enum RunningVersion {
        Unchanged = "unchanged",
        Previous = "previous",
        New = "new",
        Both = "both",
        Job = "job",
        Other = "other",
        Nothing = "nothing",
    }

    /// `last_route`: a running service would have no route left. `data`: a service would start
    /// without data that it has written.
    pub enum LossKind { LastRoute = "last_route", Data = "data" }

    /// What a deployment does to a network, a secret or a config.
    pub enum ChangeAction { Create = "create", NewVersion = "new_version", NewLabels = "new_labels" }
}

objects! {
    /// One version of a stack. Every object that is not external needs the label
    /// `com.docker.stack.namespace`.
    pub struct DeployRequest {
        /// The stack's newest `DeploymentID` when the caller began, or empty if it had none. If
        /// another deployment has been committed since then, this request is rejected with status
        /// 409.
        follows: String,
        /// The resolved Compose file without the data of secrets. It is kept, and not interpreted.
        file: String,
        networks: Vec<StackNetwork>,
        secrets: Vec<StackSecret>,
        configs: Vec<StackSecret>,
        /// The services. Each must be listed after the services that it depends on.
        services: Vec<StackService>,
        /// The names of services that pruning leaves alone.
        disabled: Vec<String>,
        options: DeployOptions,
    }
    omitempty {
        release: Release,
        /// The paths that are treated as uploaded bind mounts although the Compose file does not
        /// say so. The version is refused if it replaces such a path after tasks have written to
        /// it.
        guessed_paths: Vec<String>,
        /// The logs of the builds that have made the images. The last 32 KiB are kept.
        build_log: String,
        /// The compatibility mode in which the file was read. A stack never goes back to `swarm`.
        dialect: Dialect,
        /// Restore new volumes from the backups that their repositories have under the same names:
        /// the newest backups, or the snapshots whose ids are listed. If such backups exist and
        /// neither this nor `IgnoreExistingData` is set, the version is rejected with the code
        /// `choice_needed`.
        restore: Option<Vec<String>>,
        /// Without it, the stored variables stay as they are.
        variables: Option<TakenVariables>,
        /// The losses that the user accepts. If this is given, even as an empty list, a version
        /// that causes any other loss is not committed, and the response lists those in `Losses`.
        accepted_losses: Option<Vec<Loss>>,
    }

    /// The outcome of a check that has followed a deployment.
    pub struct DeploymentFailure {
        /// Nothing changes unless this is the stack's newest deployment.
        #[serde(rename = "DeploymentID")]
        deployment_id: String,
        /// The reason for the failure. The first 1,000 characters are kept.
        reason: String,
    }

    /// A destructive effect of a deployment.
    pub struct Loss {
        kind: LossKind,
        service: String,
        /// What is lost, and how to keep it. A request may leave it empty.
        text: String,
    }

    /// A service with data that a rollback leaves as it is.
    pub struct SparedService {
        name: String,
        /// Why, as a clause, such as `it is a database`.
        reason: String,
    }

    /// The response of a task to a probe of a route.
    pub struct RouteProbe {
        /// `HOST[/PATH]`.
        route: String,
        service: String,
        /// The port of the tasks.
        port: u16,
        /// The HTTP status. Null if there was no response within 10 s.
        status: Option<u16>,
        /// Whether the service has a ready task. If not, no probe was sent.
        has_task: bool,
    }

    /// The existing state of a stack that its next version is based on.
    pub struct StackBasis {
        /// The compatibility mode for a file that does not specify one.
        dialect: Dialect,
        /// The stack has services, and none of them requests that the whole stack run on one node.
        spread: bool,
        /// The volumes that the user has declared writable by several tasks.
        many_writers: Vec<String>,
        /// The volumes and images that were created from paths in the project, the most recently
        /// used first.
        path_sources: Vec<String>,
    }

    /// An uploaded bind mount that the cluster has stored.
    pub struct UploadedFiles {
        /// The source for a mount of the type `image`, with its digest.
        image: String,
    }

    /// The origin of a version. Unknown fields are empty strings. Events and alerts show all of
    /// these fields.
    pub struct Release {
        /// The whole id of the commit.
        commit: String,
        /// The name of the branch. The first 100 bytes are kept.
        branch: String,
        /// Whether the working tree differed from the commit.
        dirty: bool,
        /// The commit message. The first 200 bytes of its first line are kept.
        message: String,
    } omitempty {
        /// Source hashes, by which a client recognises that an image was built from the sources
        /// that it has. The first 64 are kept, with 24 bytes of each.
        stamps: Vec<String>,
    }

    /// The stored build log of a version.
    pub struct BuildLog {
        /// Empty if nothing was built for the version.
        text: String,
    }

    /// A request to roll back to an earlier version.
    pub struct RollbackRequest {
        /// The default is the last earlier version that completed.
        to: Option<u64>,
        options: DeployOptions,
    }
    omitempty {
        /// Also restore the data that the secrets had in that version. Otherwise they keep their
        /// current data.
        restore_secrets: bool,
        /// The services with data to roll back too. Without `To`, naming a service that the last
        /// rollback skipped repeats the rollback to the same version.
        include: Vec<String>,
    }

    /// How a version is deployed.
    pub struct DeployOptions {
        /// Only predict the effect.
        plan: bool,
        /// Remove the services, secrets and configs that the version no longer has.
        prune: bool,
        /// Treat `service_started` as satisfied as soon as the dependency has its new spec.
        eager: bool,
        /// The deployment fails if it has not ended after this long.
        timeout_ms: Option<u64>,
    }
    omitempty {
        /// Try the version on this percentage of the requests, from 1 to 100, until it is promoted
        /// or aborted.
        canary: Option<u8>,
        /// Makes a new stack a preview, which the leader removes this long after its last
        /// deployment.
        expires_after_ms: Option<u64>,
        /// Continue even if services would start without data that they have now, or that is in the
        /// backups of a new volume.
        ignore_existing_data: bool,
    }

    /// A network that services of the stack use.
    pub struct StackNetwork {
        name: String,
        /// The object's location in the Compose file, such as `compose.yaml:7`. Errors and warnings
        /// about the object begin with it.
        place: String,
        /// Null for an external network.
        #[schemars(with = "Option<DockerObject>")]
        spec: Option<NetworkCreate>,
    }

    /// A secret or a config of the stack.
    pub struct StackSecret {
        name: String,
        place: String,
        /// Null for an external secret or config. If the spec has no `Data`, the object must
        /// already exist, and keeps its data.
        #[schemars(with = "Option<DockerObject>")]
        spec: Option<SecretSpec>,
    }

    /// A service of the stack.
    pub struct StackService {
        place: String,
        /// The service's spec, which refers to networks, secrets and configs by name.
        #[schemars(with = "DockerObject")]
        spec: ServiceSpec,
        depends_on: Vec<Dependency>,
        /// As the header `X-Registry-Auth`. Without it, the service keeps the credentials that it
        /// has.
        registry_auth: Option<String>,
    }
    omitempty {
        /// The project builds the image. A rollback then treats the service as an application, and
        /// not as a database.
        built: bool,
    }

    /// An entry of `depends_on`.
    pub struct Dependency {
        service: String,
        condition: DependencyCondition,
        /// Whether the dependent service is released even if this one fails.
        optional: bool,
        /// Whether the dependent service gets new tasks when this one does.
        restart: bool,
    }

    /// A version that was committed, or its plan.
    pub struct Deployed {
        version: u64,
        #[serde(rename = "DeploymentID")]
        deployment_id: String,
        /// For a rollback: the version that it restores.
        restores: Option<u64>,
        /// Warnings, including those about secrets that a rollback can't restore.
        warnings: Vec<String>,
        changes: Vec<ObjectChange>,
        /// Only for a plan.
        services: Vec<ServicePlan>,
        /// The names of the services that the version leaves as they are.
        unchanged: Vec<String>,
    }
    omitempty {
        /// When a preview is removed after this deployment, in RFC 3339.
        expires_at: Option<String>,
        /// When the preview would have been removed without this deployment.
        earlier_expires_at: Option<String>,
        /// One sentence for each group of services that share a node, with the reason.
        together: Vec<String>,
        /// One sentence for each new volume that is restored from a backup.
        restored_volumes: Vec<String>,
        /// The losses that `AcceptedLosses` lacks. If there are any, nothing was committed.
        losses: Vec<Loss>,
        /// The stack's existing services that the version does not declare, and that are not
        /// pruned.
        orphans: Vec<String>,
        /// The services that a rollback would change or prune if `Include` named them.
        spared: Vec<SparedService>,
    }

    /// A stack with its newest version.
    pub struct StackSummary {
        name: String,
        current: StackVersion,
    }
    omitempty {
        /// Set until the deployment's canary is promoted or aborted.
        canary: Option<StackCanary>,
        /// When a preview is removed, in RFC 3339.
        expires_at: Option<String>,
        /// The removal of the preview has begun.
        removing: bool,
    }

    /// A stack that is removed with its data when it expires.
    pub struct Preview {
        name: String,
        /// In RFC 3339.
        expires_at: String,
        /// Its removal has begun.
        removing: bool,
    }

    /// A stack in which an admin has used settings that a deployer is not allowed to use.
    pub struct LockedStack {
        name: String,
        /// The first setting that a deployer may not make.
        reason: String,
    }

    /// A write to a network, secret or config.
    pub struct ObjectChange {
        /// `network`, `secret` or `config`.
        kind: String,
        name: String,
        action: ChangeAction,
        /// Whether a new version replaces the file in running tasks. `Signal` is the signal that
        /// they then receive.
        in_place: bool,
        signal: Option<String>,
    }

    /// The versions of a stack, and the progress of the newest.
    pub struct StackStatus {
        /// Oldest first. The last is the current one.
        versions: Vec<StackVersion>,
        services: Vec<ServiceStatus>,
        /// What was pruned so far, such as `service shop_old`.
        pruned: Vec<String>,
        /// Why a network, secret or config could not be written, or which route was broken.
        error: Option<String>,
    }
    omitempty {
        /// The service whose failure has rolled the deployment back.
        rollback_cause: Option<String>,
        /// The versions that can't be restored by a rollback, because no node has one of their
        /// images.
        without_images: Vec<u64>,
        /// Set until the deployment's canary is promoted or aborted.
        canary: Option<StackCanary>,
        /// When a preview is removed, in RFC 3339.
        expires_at: Option<String>,
        /// The leader is removing the stack.
        removing: bool,
    }

    /// One line of the watch of a stack.
    pub struct StackUpdate {
        status: StackStatus,
        /// The notes for each service that exists and was released, by service name.
        notes: BTreeMap<String, ServiceNotes>,
    }

    /// Details from other endpoints about a service in a deployment, included so that a client need
    /// not request them separately.
    pub struct ServiceNotes {
        /// Why the service has not converged. It is included in one line per second, starting two
        /// seconds after the service's release.
        explanation: Option<Explanation>,
        /// The warnings from the service's progress, included once it has converged or failed.
        warnings: Vec<String>,
        /// Only in the stage `converged`.
        second_copy: Option<SecondCopy>,
    }

    /// The canary of a stack.
    pub struct StackCanary {
        /// The percentage of requests that the canary receives.
        percent: u8,
        /// Whether it has become ready, and only waits for a decision.
        ready: bool,
    }

    /// The status of a service: which version it runs now.
    pub struct ServiceStanding {
        runs: RunningVersion,
        /// Why the service runs that version, in words for the user. It may be empty.
        note: String,
    }

    /// One version of a stack.
    pub struct StackVersion {
        /// Counts from 1. Deploying the same content again keeps the number, and changes
        /// `DeploymentID`.
        version: u64,
        #[serde(rename = "DeploymentID")]
        deployment_id: String,
        created_at: String,
        /// Who deployed it: the name of a login, or `USER@NODE`.
        author: Option<String>,
        state: DeploymentState,
        /// Whether its deployment was rolled back, or is being rolled back while the state is
        /// `releasing`.
        rolled_back: bool,
        /// For a rollback: the version that it restores.
        restores: Option<u64>,
        /// The origin of the version. A rollback copies it from the version that it restores.
        release: Release,
    }
    omitempty {
        /// Why its deployment has failed or was rolled back. The list of stacks leaves it out.
        failure: Option<String>,
    }

    /// One service in a deployment.
    pub struct ServiceStatus {
        name: String,
        /// Null until the service exists.
        #[serde(rename = "ID")]
        id: Option<String>,
        /// Whether the service existed before this deployment.
        existed: bool,
        stage: Stage,
        /// One line, such as `waiting for shop_db`, or why it failed or was skipped.
        status: String,
        /// The services that this service is waiting for, or the data of a new volume.
        waits_for: Vec<String>,
        /// Only in the stages `released` and `failed`.
        progress: Option<Progress>,
    }
    omitempty {
        /// Only if the deployment has failed, is being rolled back, or has a canary.
        standing: Option<ServiceStanding>,
        /// The names of all services in its `depends_on`.
        depends_on: Vec<String>,
        /// The service is new, and has become a job because its program has exited with 0.
        became_job: bool,
    }

    /// The content of one version of a stack.
    pub struct StackContent {
        file: String,
        /// The image of each service, with its digest if it was pinned.
        images: BTreeMap<String, String>,
        /// The version of the data of each secret. Null if the deployment ended before it was
        /// written.
        secrets: BTreeMap<String, Option<u64>>,
        configs: BTreeMap<String, Option<u64>>,
    }
    omitempty {
        /// The images of the uploaded bind mounts, with their digests.
        project_files: Vec<String>,
        /// The file with placeholders in place of the values of variables. Empty if it has none.
        template: String,
        /// The interpolations. Absent if the version's client has not recorded them.
        fillings: Option<Vec<Filling>>,
    }
}

impl StackBasis {
    /// Returns the basis of a stack that does not exist yet, for converting a file without
    /// contacting a cluster.
    pub fn of_new_stack() -> Self {
        Self { dialect: Dialect::Compose, ..Self::default() }
    }
}

/// The parameters of [`UPLOAD_FILES`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FilesQuery {
    /// The path in the project, such as `./nginx.conf`.
    pub path: String,
    /// The tag of the image, by which the client recognises the same files again.
    pub tag: String,
}

/// The parameters of [`FORGET`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ForgetQuery {
    /// If services of the stack depend on each other, the leader first removes all its services in
    /// the reverse order, and its unused networks, secrets and configs. The stack's status has
    /// `Removing` meanwhile. This needs feature level 11.
    pub ordered: Option<bool>,
}

/// The parameters of [`CONTENT`] and [`BUILD_LOG`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ContentQuery {
    pub version: u64,
}
