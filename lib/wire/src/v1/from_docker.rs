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
    "Asks the nodes for data, in Shoal or in Docker, that the new volumes of a stack would not get.",
);
pub const SCAN: Endpoint<Vec<DockerSurvey>, (), SurveyRequest> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/survey",
    "Asks each node which Docker objects of a project it has.",
);
pub const TAKE_IMAGE: Endpoint<TakenImage, (), DockerImage> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/image",
    "Has a node copy an image from its Docker.",
);
pub const READ_SECRET: Endpoint<SecretContent, (), SecretPlace> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/secret",
    "Reads a secret or a config of a Swarm.",
);
pub const STEP: Endpoint<(), (), MoveStep> = Endpoint::new(
    Method::Post,
    "/docker-projects/{name}/step",
    "Has a node stop its part of a project, or start it again. Each step is idempotent.",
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

    /// `task` is a file in a running container. The other two are objects that a manager of the
    /// Swarm has. For a `secret`, it runs a service for a moment.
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

    /// What the nodes claim to have.
    pub struct ExistingData {
        found: Vec<UnadoptedData>,
        /// The names of the nodes that gave no answer.
        silent_nodes: Vec<String>,
    }

    /// Data that a volume gets only if it is adopted.
    pub struct UnadoptedData {
        volume: String,
        node: String,
        kind: DataKind,
        /// The directory. It is shown to a deployer only if the stack may bind it.
        path: Option<String>,
        /// A container of the project runs on it in Docker.
        in_use: bool,
        /// Any running container of Docker can write it.
        has_writer: bool,
        /// Docker has used it since a migration copied it, so the cluster's volume is out of date.
        newer: bool,
    }

    /// What an inventory of a Docker project collects besides listing the project.
    pub struct SurveyRequest {
        /// The directories to measure.
        measure: Vec<String>,
        /// What to take fingerprints of, by the id of the container.
        compare: BTreeMap<String, WantedPrints>,
    }

    /// The files of a container that the stack would replace.
    pub struct WantedPrints {
        /// Paths on the node, each with the paths below it that are left out.
        trees: BTreeMap<String, Vec<String>>,
        /// The paths of secrets and configs in the container.
        secrets: Vec<String>,
    }

    /// Hashes of what a container runs with.
    pub struct Fingerprints {
        /// Those of the files in each tree. A tree that is too large or can't be read is missing.
        trees: BTreeMap<String, BTreeMap<String, String>>,
        /// A secret that the container lacks is missing.
        secrets: BTreeMap<String, String>,
        /// Null if Docker no longer has the container.
        process: Option<ProcessPrints>,
        /// What its image would give it.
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
        /// Only a manager of the Swarm knows them.
        services: Vec<SwarmService>,
        /// The names of all the Swarm's secrets, which also only a manager knows.
        secrets: Vec<String>,
        configs: Vec<String>,
        /// The file that the step `save` has written.
        saved_in: Option<String>,
        /// The step `hand_over` was taken, and no container has started since.
        handed_over: bool,
        /// The size in bytes of each directory that was to be measured.
        sizes: BTreeMap<String, u64>,
        /// By the id of each container that was to be compared.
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
        /// It runs, or did until the migration stopped it.
        was_running: bool,
        /// Docker no longer has it.
        removed: bool,
        started_at: String,
        /// 0 while it runs.
        exit_code: i64,
        hostname: String,
        image: String,
        #[serde(rename = "ImageID")]
        image_id: String,
        /// 0 if the node has taken the image already.
        image_bytes: u64,
        mounts: Vec<DockerMount>,
    }

    /// A volume or a bind of such a container.
    pub struct DockerMount {
        /// Null for a bind.
        volume: Option<String>,
        /// The path on the node. It is empty if the volume was removed.
        source: String,
        target: String,
        writable: bool,
        content: MountContent,
        /// It has data under the container's host name, as RabbitMQ's has.
        needs_hostname: bool,
        /// The running containers outside of the project that can write it.
        other_writers: Vec<String>,
    }

    /// A service of a Swarm's stack.
    pub struct SwarmService {
        name: String,
        /// The Swarm's ids of the machines on which it runs.
        nodes: Vec<String>,
        /// The path of each in the containers, by its name.
        secrets: BTreeMap<String, String>,
        configs: BTreeMap<String, String>,
    }

    /// An image in a node's Docker.
    pub struct DockerImage {
        node: String,
        #[serde(rename = "ID")]
        id: String,
        /// It gets this name if it comes from no registry, and the name is free.
        name: String,
    }

    /// What a service needs to run exactly that image.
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
