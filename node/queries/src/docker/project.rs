//! A project's current state in Docker, merged with the state that was saved before the migration
//! stopped it.

use super::api::{Docker, DockerError, Result, decode, unless};
use super::objects::{
    DaemonInfo, FileReference, Image, Inspected, Listed, Mount, RestartPolicy, Service, SwarmFile,
    Task, is_task, service_of,
};
use super::{content, hold, prints};
use crate::json;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_atomic_file::{Durability, state, sync_dir};
use shoal_engine::{EngineHandle, tree_bytes};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_wire::v1::from_docker::{
    DockerContainer, DockerMount, DockerSurvey, MountContent, SurveyRequest, SwarmService,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;

/// Held while a saved migration state is read or written, because reading may repair the file.
static NOTES: Mutex<()> = Mutex::const_new(());

/// Everything that is needed to continue a migration, or to undo it. It is saved as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Project {
    pub(super) containers: Vec<DockerContainer>,
    /// The restart policies of the containers that Docker would restart, by container id.
    pub(super) restart_policies: BTreeMap<String, RestartPolicy>,
    /// The project's saved Swarm services, by name.
    pub(super) services: BTreeMap<String, SavedService>,
    pub(super) is_handed_over: bool,
    /// Whether the project runs in Docker again. The saved state then only records where its data
    /// is.
    pub(super) is_resumed: bool,
    /// Whether the migration has finished, that is, the stack was deployed.
    pub(super) is_finished: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SavedService {
    pub(super) summary: SwarmService,
    /// The service spec, exactly as Docker returned it.
    pub(super) spec: Value,
}

pub(super) fn file_of(engine: &EngineHandle, project: &str) -> PathBuf {
    directory(engine).join(format!("{project}.json"))
}

pub(super) fn directory(engine: &EngineHandle) -> PathBuf {
    engine.options().data_root.join("from-docker")
}

pub(super) async fn scan(
    engine: &EngineHandle,
    docker: Option<&Docker>,
    name: &str,
    saved: Option<Project>,
    mut request: SurveyRequest,
) -> Result<DockerSurvey> {
    let saved_in = saved.is_some().then(|| file_of(engine, name).display().to_string());
    let Some(docker) = docker else {
        return saved_in.map_or(Ok(DockerSurvey::default()), |_| Err(DockerError::Absent));
    };
    let info: DaemonInfo = docker.get("/info").await?;
    let mut project = Project::read(docker, name, saved).await?;
    if !project.containers.is_empty() && info.security_options.iter().any(|it| it == "name=userns")
    {
        return Err(DockerError::Remapped);
    }
    let mut strangers: Vec<Listed> = docker.get("/containers/json").await?;
    strangers.retain(|other| service_of(&other.labels, name).is_none());
    let (mut prints, mut space) = (BTreeMap::new(), prints::LISTING_BYTES_MAX);
    for container in &mut project.containers {
        if let Some(wanted) = request.compare.remove(&container.id) {
            let taken = prints::take(docker, container, wanted, &mut space).await?;
            prints.insert(container.id.clone(), taken);
        }
        if engine.image_inspect(&container.image_id).is_err() {
            let image = docker.get::<Image>(&format!("/images/{}/json", container.image_id)).await;
            container.image_bytes = unless(StatusCode::NOT_FOUND, image)?.unwrap_or_default().size;
        }
        for mount in &mut container.mounts {
            look_at(docker, mount, &strangers).await?;
            mount.needs_hostname = mount.content == MountContent::Directory
                && content::needs_hostname(&mount.source, &container.hostname).await?;
        }
    }
    let mut sizes = BTreeMap::new();
    for path in request.measure {
        sizes.insert(path.clone(), tree_bytes(path.into()).await?);
    }
    let root = &engine.options().data_root;
    let [_, free_bytes] =
        shoal_history::usage::disk_space(root).map_err(DockerError::file("measure", root))?;
    let (secrets, configs) = if project.services.is_empty() || !info.swarm.control_available {
        Default::default()
    } else {
        (names(docker, "/secrets").await?, names(docker, "/configs").await?)
    };
    Ok(DockerSurvey {
        secrets,
        configs,
        swarm_node: info.swarm.node_id,
        swarm_manager: info.swarm.control_available,
        containers: project.containers,
        services: project.services.into_values().map(|service| service.summary).collect(),
        saved_in,
        handed_over: project.is_handed_over,
        sizes,
        prints,
        free_bytes,
        ..DockerSurvey::default()
    })
}

async fn names(docker: &Docker, path: &str) -> Result<Vec<String>> {
    Ok(docker.get::<Vec<SwarmFile>>(path).await?.into_iter().map(|it| it.spec.name).collect())
}

async fn look_at(docker: &Docker, mount: &mut DockerMount, strangers: &[Listed]) -> Result<()> {
    match &mount.volume {
        Some(name) => {
            (mount.source, mount.content) =
                content::of_volume(docker, name).await?.unwrap_or_default();
        }
        None => mount.content = content::of_path(&mount.source).await?,
    }
    let writes = |other: &Mount| {
        let is_inside =
            !mount.source.is_empty() && Path::new(&other.source).starts_with(&mount.source);
        other.is_writable && (is_inside || mount.volume.as_ref() == Some(&other.name))
    };
    let writers = strangers.iter().filter(|other| other.mounts.iter().any(writes));
    let names = writers.filter_map(|other| other.names.first());
    mount.other_writers = names.map(|name| name.trim_start_matches('/').to_owned()).collect();
    Ok(())
}

impl Project {
    pub(super) async fn read(docker: &Docker, name: &str, saved: Option<Self>) -> Result<Self> {
        let mut project = Self::default();
        for listed in docker.get::<Vec<Listed>>("/containers/json?all=1").await? {
            let Some(service) = service_of(&listed.labels, name) else { continue };
            let found = docker.get(&format!("/containers/{}/json", listed.id)).await;
            if let Some(found) = unless(StatusCode::NOT_FOUND, found)? {
                project.add_container(listed.id, service, found);
            }
        }
        if docker.get::<DaemonInfo>("/info").await?.swarm.control_available {
            let tasks: Vec<Task> = docker.get("/tasks").await?;
            let services = docker.document("/services").await?;
            for document in services.as_array().into_iter().flatten() {
                let service: Service = decode(document.clone())?;
                if service.spec.labels.get(STACK_LABEL).is_some_and(|stack| stack == name) {
                    let summary = summary(&service, &tasks);
                    let saved = SavedService { summary, spec: document["Spec"].clone() };
                    project.services.insert(service.spec.name, saved);
                }
            }
        }
        Ok(project.completed_by(saved.unwrap_or_default()))
    }

    fn add_container(&mut self, id: String, service: String, found: Inspected) {
        let Inspected { image, state, config, host_config, mut mounts } = found;
        if host_config.restart_policy.restarts() {
            self.restart_policies.insert(id.clone(), host_config.restart_policy);
        }
        mounts.retain(|mount| matches!(mount.kind.as_str(), "bind" | "volume"));
        let mounts = mounts.into_iter().map(|mount| DockerMount {
            volume: shoal_wire::go::non_empty(mount.name),
            source: mount.source,
            target: mount.destination,
            writable: mount.is_writable,
            ..DockerMount::default()
        });
        self.containers.push(DockerContainer {
            id,
            service,
            task: is_task(&config.labels),
            running: state.running,
            was_running: state.running,
            removed: false,
            started_at: state.started_at,
            exit_code: state.exit_code,
            hostname: config.hostname,
            image: config.image,
            image_id: image,
            image_bytes: 0,
            mounts: mounts.collect(),
        });
    }

    /// Restores from `saved` the information that was lost when the project was stopped. Anything
    /// that Docker has created or started since then takes precedence.
    fn completed_by(mut self, mut saved: Self) -> Self {
        let mut renewed = BTreeSet::new();
        for container in &mut self.containers {
            let before = saved.containers.iter().find(|before| before.id == container.id);
            container.was_running |= before.is_some_and(|before| before.was_running);
            if before.is_none_or(|before| before.started_at != container.started_at) {
                renewed.insert(container.service.clone());
            }
        }
        for before in saved.containers {
            let is_gone = self.containers.iter().all(|container| container.id != before.id);
            if is_gone && !renewed.contains(&before.service) {
                self.containers.push(DockerContainer { running: false, removed: true, ..before });
            }
        }
        saved.restart_policies.extend(self.restart_policies);
        self.services
            .retain(|name, now| !(hold::is_held(&now.spec) && saved.services.contains_key(name)));
        saved.services.extend(self.services);
        Self {
            containers: self.containers,
            restart_policies: saved.restart_policies,
            services: saved.services,
            is_handed_over: saved.is_handed_over && renewed.is_empty(),
            ..Self::default()
        }
    }

    /// Returns the saved project, or `None` if nothing was saved or the project has been started in
    /// Docker again.
    pub(super) async fn saved(file: &Path) -> Result<Option<Self>> {
        Ok(Self::noted(file).await?.filter(|note| !note.is_resumed))
    }

    /// Returns the saved state of the last migration, however that migration ended.
    pub(super) async fn noted(file: &Path) -> Result<Option<Self>> {
        let _turn = NOTES.lock().await;
        let read = state::parse_with_spare(file, |bytes| serde_json::from_slice::<Self>(bytes));
        match read.and_then(|parsed| Ok(parsed?)) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(DockerError::file("read", file)),
        }
    }

    pub(super) async fn save(&self, file: &Path) -> Result<()> {
        let _turn = NOTES.lock().await;
        let (path, text) = (file.to_owned(), json::write(self));
        let writing = shoal_spawn::spawn_blocking(move || {
            let directory = path.with_file_name("");
            std::fs::create_dir_all(&directory)?;
            sync_dir(&directory.join(".."))?;
            state::write_with_spare(&path, text.as_bytes(), Durability::Synced)
        });
        writing.await?.map_err(DockerError::file("write", file))
    }
}

fn summary(service: &Service, tasks: &[Task]) -> SwarmService {
    let own = tasks.iter().filter(|task| {
        task.service_id == service.id && task.desired_state == "running" && !task.node_id.is_empty()
    });
    let nodes: BTreeSet<_> = own.map(|task| task.node_id.clone()).collect();
    let container = &service.spec.task_template.container_spec;
    let path =
        |base: &str, it: &FileReference| Path::new(base).join(&it.file.name).display().to_string();
    let secrets =
        container.secrets.iter().map(|it| (it.secret_name.clone(), path("/run/secrets", it)));
    let configs = container.configs.iter().map(|it| (it.config_name.clone(), path("/", it)));
    SwarmService {
        name: service.spec.name.clone(),
        nodes: nodes.into_iter().collect(),
        secrets: secrets.collect(),
        configs: configs.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(id: &str, started_at: &str, was_running: bool) -> Project {
        let (id, started_at) = (id.to_owned(), started_at.to_owned());
        let container = DockerContainer { id, started_at, was_running, ..Default::default() };
        Project { containers: vec![container], ..Project::default() }
    }

    #[test]
    fn dockers_data_is_the_newest_again_once_a_container_has_started() {
        for (now, expected) in [
            (project("a", "noon", false), ("a", true, true)),
            (Project::default(), ("a", true, true)),
            (project("a", "night", false), ("a", true, false)),
            (project("b", "night", false), ("b", false, false)),
        ] {
            let all =
                now.completed_by(Project { is_handed_over: true, ..project("a", "noon", true) });
            let [only] = &all.containers[..] else { panic!("{:?}", all.containers) };
            assert_eq!((only.id.as_str(), only.was_running, all.is_handed_over), expected);
        }
    }
}
