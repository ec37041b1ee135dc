//! Migrating a project from the Docker daemons that run beside the nodes. `{name}` is the name of
//! the Compose project or of the Swarm's stack, and of the stack that it becomes.
//!
//! Nodes also send these types to each other, so a field that is added needs a default.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};
use crate::docker::value::Base64;
use std::collections::BTreeMap;

pub const EXISTING_DATA: Endpoint<ExistingData, (), WantedVolumes> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/existing-data",
    "Searches the nodes for existing data, in Shoal or in Docker, that the new volumes of a stack \
     would not contain.",
);
pub const SCAN: Endpoint<Vec<DockerSurvey>, (), SurveyRequest> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/survey",
    "Lists the Docker objects of a project on each node.",
);
pub const TAKE_IMAGE: Endpoint<TakenImage, (), DockerImage> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/image",
    "Makes a node copy an image from its local Docker daemon.",
);
pub const READ_SECRET: Endpoint<SecretContent, (), SecretPlace> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/secret",
    "Reads a secret or a config of a Swarm.",
);
pub const STEP: Endpoint<(), (), MoveStep> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/step",
    "Makes a node stop or restart its part of a Docker project. Each step is idempotent.",
);

words! {
    /// What the source of a mount is. `empty` and `folder` are directories on the node's own disks.
    /// `device` is a volume that mounts a disk or a path. `system` is a socket, a device file or a
    /// path of the operating system.
    pub enum MountContent {
        Empty = "empty",
        Directory = "folder",
        File = "file",
        Device = "device",
        Shared = "shared",
        System = "system",
    }

    /// `save` records on the node how the project runs. `stop` stops services, so that a reboot
    /// does not start them. `hand_over` records that Shoal has the newest data from now on.
    /// `resume` starts what was saved. `finish` records that the stack was deployed. `wind_down`
    /// comes before `stop`, and stops the Swarm tasks that have data, without a time limit.
    pub enum MoveAction {
        Save = "save",
        Stop = "stop",
        HandOver = "hand_over",
        Resume = "resume",
        Finish = "finish",
        WindDown = "wind_down",
    }

    /// Where a secret or a config is read from. `task` is a file in a running container. `secret`
    /// and `config` are objects on a manager of the Swarm. Reading a `secret` briefly runs a
    /// service.
    pub enum SecretSource { Task = "task", Secret = "secret", Config = "config" }

    /// Where data was found: in a directory, such as that of a Docker volume, or in a local volume
    /// of Shoal. A `stamped_volume` is or was a volume of a cluster.
    pub enum DataKind { Directory = "folder", Volume = "volume", StampedVolume = "stamped_volume" }
}

objects! {
    /// The named volumes of a stack.
    pub struct WantedVolumes { mounts: Vec<WantedVolume> }

    /// One mount of a named volume.
    pub struct WantedVolume {
        name: String,
        service: String,
        target: String,
        /// The absolute path of the project's directory that the volume stands for.
        path: Option<String>,
    }

    /// The existing data that the nodes report.
    pub struct ExistingData {
        found: Vec<UnadoptedData>,
        /// The names of the nodes that gave no answer.
        silent_nodes: Vec<String>,
    }

    /// Existing data that a volume will not use unless the user adopts it.
    pub struct UnadoptedData {
        volume: String,
        node: String,
        kind: DataKind,
        /// The directory. It is shown to a deployer only if the stack may bind it.
        path: Option<String>,
        /// A running Docker container of the project uses the data.
        in_use: bool,
        /// Some running Docker container has write access to the data.
        has_writer: bool,
        /// Docker has used it since a migration copied it, so the cluster's volume is out of date.
        newer: bool,
    }

    /// Selects what an inventory of a Docker project collects, in addition to listing the project.
    pub struct SurveyRequest {
        /// The directories to measure.
        measure: Vec<String>,
        /// The files to fingerprint, by container id.
        compare: BTreeMap<String, WantedPrints>,
    }

    /// The files of a container that the stack would replace.
    pub struct WantedPrints {
        /// Paths on the node, each with the paths below it that are left out.
        trees: BTreeMap<String, Vec<String>>,
        /// The paths of secrets and configs in the container.
        secrets: Vec<String>,
    }

    /// Hashes of the files and settings that a container runs with.
    pub struct Fingerprints {
        /// The hashes of the files in each tree. A tree that is too large or can't be read is
        /// omitted.
        trees: BTreeMap<String, BTreeMap<String, String>>,
        /// The hashes of the secrets. A secret that the container lacks is omitted.
        secrets: BTreeMap<String, String>,
        /// Null if Docker no longer has the container.
        process: Option<ProcessPrints>,
        /// The hashes of the process settings that the container's image would provide.
        image: ProcessPrints,
    }

    /// Hashes of the arguments and the variables of a process.
    pub struct ProcessPrints {
        entrypoint: Vec<String>,
        command: Vec<String>,
        variables: BTreeMap<String, String>,
    }

    /// An inventory of a project in one node's Docker, as it is or as it was before it was stopped
    /// for the migration.
    pub struct DockerSurvey {
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        /// Why the node or its Docker gave no answer.
        error: Option<String>,
        /// The machine's id in its Swarm, or empty.
        swarm_node: String,
        swarm_manager: bool,
        containers: Vec<DockerContainer>,
        /// The stack's Swarm services. Only a manager of the Swarm reports them.
        services: Vec<SwarmService>,
        /// The names of all the Swarm's secrets. Only a manager of the Swarm reports them.
        secrets: Vec<String>,
        configs: Vec<String>,
        /// The file that the step `save` has written.
        saved_in: Option<String>,
        /// The step `hand_over` was taken, and no container has started since.
        handed_over: bool,
        /// The size in bytes of each directory that was to be measured.
        sizes: BTreeMap<String, u64>,
        /// The requested fingerprints, by container id.
        prints: BTreeMap<String, Fingerprints>,
        /// The free disk space in Shoal's data root.
        free_bytes: u64,
    }

    /// A container of a project.
    pub struct DockerContainer {
        #[serde(rename = "ID")]
        id: String,
        /// The name that its service has in a stack, such as `shop_db`.
        service: String,
        /// It is a task of a Swarm.
        task: bool,
        running: bool,
        /// The container is running, or was running until the migration stopped it.
        was_running: bool,
        /// The container no longer exists in Docker.
        removed: bool,
        started_at: String,
        /// 0 while it runs.
        exit_code: i64,
        hostname: String,
        image: String,
        #[serde(rename = "ImageID")]
        image_id: String,
        /// The size of the container's image, or 0 if the node has already imported it.
        image_bytes: u64,
        mounts: Vec<DockerMount>,
    }

    /// A volume or bind mount of a project's container.
    pub struct DockerMount {
        /// Null for a bind.
        volume: Option<String>,
        /// The path on the node. It is empty if the volume was removed.
        source: String,
        target: String,
        writable: bool,
        content: MountContent,
        /// The mount has data stored under the container's host name, as RabbitMQ does.
        needs_hostname: bool,
        /// The running containers outside of the project that can write it.
        other_writers: Vec<String>,
    }

    /// A service of a Swarm's stack.
    pub struct SwarmService {
        name: String,
        /// The Swarm's ids of the machines on which it runs.
        nodes: Vec<String>,
        /// The path of each secret in the containers, by the secret's name.
        secrets: BTreeMap<String, String>,
        configs: BTreeMap<String, String>,
    }

    /// An image in a node's Docker.
    pub struct DockerImage {
        node: String,
        #[serde(rename = "ID")]
        id: String,
        /// The name to give the image if it is not from a registry and the name is unused.
        name: String,
    }

    /// The digest and platform of an imported image, which a service needs to run exactly that
    /// image.
    pub struct TakenImage { digest: String, os: String, architecture: String }

    /// Where a secret or a config can be read.
    pub struct SecretPlace {
        node: String,
        source: SecretSource,
        /// Only for the source `task`.
        container: String,
        /// The path in that container, or else the name in the Swarm.
        name: String,
    }

    /// The bytes of a secret or a config.
    pub struct SecretContent { data: Base64 }

    /// One step of a migration from Docker, on one node.
    pub struct MoveStep {
        node: String,
        action: MoveAction,
        /// The services to stop.
        services: Vec<String>,
    }
}
