//! Imports a project's images from Docker, stops the project, and starts it again.

use super::api::{Docker, DockerError, Result, decode, segment, unless};
use super::objects::{
    Image, Inspected, Listed, Mount, RestartPolicy, Service, SwarmNode, is_task, service_of,
};
use super::project::{Project, SavedService, file_of};
use super::requests::{ContainerUpdate, NewContainer, NewHostConfig};
use super::{hold, stop_signal};
use futures_util::{TryStreamExt as _, future};
use http_body_util::BodyExt as _;
use hyper::{Method, StatusCode};
use serde_json::Value;
use shoal_engine::EngineHandle;
use shoal_image::ProgressSink;
use shoal_model::image::reference::Reference;
use shoal_wire::v1::from_docker::{DockerContainer, DockerImage, MoveAction, MoveStep, TakenImage};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio_util::io::StreamReader;

/// The repository in which images imported from Docker are tagged. Under their original names, they
/// would shadow the registry's newer images in every later deployment.
const TAKEN_IMAGES: &str = "docker.invalid/taken";
/// Docker's default stop timeout for a container.
const USUAL_GRACE: Duration = Duration::from_secs(10);
/// How long the step that stops a project waits for its containers to end. After that it fails, and
/// kills nothing.
const END_WAIT_MAX: Duration = Duration::from_mins(30);
const END_PERIOD: Duration = Duration::from_millis(100);
/// The length of the name that Docker gives an anonymous volume.
const ANONYMOUS_NAME_CHARS: usize = 64;

pub(super) async fn take_image(
    engine: &EngineHandle,
    docker: &Docker,
    image: &DockerImage,
) -> Result<TakenImage> {
    let id = segment(&image.id)?;
    let missing = || DockerError::NoImage(image.name.clone());
    let tag = format!("{TAKEN_IMAGES}:{:.32}", id.trim_start_matches("sha256:"));
    if engine.image_inspect(&tag).is_err() {
        let found: Image = docker.get(&format!("/images/{id}/json")).await?;
        let body = docker.send(Method::GET, &format!("/images/{id}/get"), Vec::new()).await?;
        let tar: Box<dyn tokio::io::AsyncRead + Send + Unpin> =
            Box::new(StreamReader::new(body.into_data_stream().map_err(io::Error::other)));
        let loaded = engine.image_load(tar, Vec::new(), ProgressSink::none()).await?;
        let own = loaded.first().ok_or_else(missing)?.image.id.to_string();
        let is_free = !image.name.contains('@') && engine.image_inspect(&image.name).is_err();
        if found.repo_digests.is_empty() && is_free {
            engine.image_tag(&own, &image.name).await?;
        }
        engine.image_tag(&own, &tag).await?;
    }
    let name = Reference::parse(&tag).map_err(|_| DockerError::Name(tag.clone()))?;
    let store = engine.image_store().clone();
    let held = shoal_spawn::spawn_blocking(move || store.made_here(&name)).await?;
    let pin = held.ok_or_else(missing)?.pin;
    // The architecture's variant is dropped, because a service's placement specifies none.
    let architecture = pin.platform.architecture.split('/').next().unwrap_or_default().to_owned();
    Ok(TakenImage { digest: pin.digest.to_string(), os: pin.platform.os, architecture })
}

pub(super) async fn take(
    engine: &EngineHandle,
    docker: &Docker,
    name: &str,
    step: &MoveStep,
) -> Result<()> {
    let file = file_of(engine, name);
    match (step.action, Project::saved(&file).await?) {
        (MoveAction::Save | MoveAction::HandOver, saved) => {
            let mut project = Project::read(docker, name, saved).await?;
            project.is_handed_over = step.action == MoveAction::HandOver;
            for container in &project.containers {
                keep_anonymous_volumes(docker, container).await?;
            }
            project.save(&file).await
        }
        (MoveAction::Stop, Some(saved)) => stop(docker, name, &saved, &step.services).await,
        (MoveAction::WindDown, Some(saved)) => {
            wind_down(docker, name, &saved, &step.services).await
        }
        (MoveAction::Stop | MoveAction::WindDown, None) => {
            Err(DockerError::NotSaved(name.to_owned()))
        }
        (MoveAction::Finish, Some(saved)) => {
            Project { is_finished: true, ..saved }.save(&file).await
        }
        (MoveAction::Resume | MoveAction::Finish, None) => Ok(()),
        (MoveAction::Resume, Some(saved)) => {
            // Read the project again, because the user may have recreated some of its containers in
            // Docker.
            let project = Project::read(docker, name, Some(saved)).await?;
            let containers = project.containers.clone();
            resume(docker, project).await?;
            Project { containers, is_resumed: true, ..Project::default() }.save(&file).await
        }
    }
}

/// Swarm deletes a task's anonymous volumes together with its service, unless another container
/// uses them. This creates such a container, which is never started.
async fn keep_anonymous_volumes(docker: &Docker, container: &DockerContainer) -> Result<()> {
    let binds = container.mounts.iter().filter_map(|mount| {
        let name = mount.volume.as_ref().filter(|name| name.len() == ANONYMOUS_NAME_CHARS)?;
        Some(format!("{name}:{}:nocopy", mount.target))
    });
    let binds: Vec<_> = binds.collect();
    if !container.task || binds.is_empty() {
        return Ok(());
    }
    let host_config = NewHostConfig { binds, network_mode: "none" };
    let body =
        NewContainer { image: container.image_id.clone(), entrypoint: ["true"], host_config };
    let path =
        format!("/containers/create?name={}.volumes.{:.12}", container.service, container.id);
    unless(StatusCode::CONFLICT, docker.post_json(&path, &body).await).map(drop)
}

/// Stops the tasks of Swarm services in the same way as Compose containers.
async fn wind_down(
    docker: &Docker,
    name: &str,
    saved: &Project,
    services: &[String],
) -> Result<()> {
    for service in services {
        if saved.services.get(service).is_some_and(|saved| !is_job(&saved.spec)) {
            hold::begin(docker, service).await?;
        }
    }
    let mut own: Vec<Listed> = docker.get("/containers/json").await?;
    own.retain(|it| service_of(&it.labels, name).is_some_and(|it| services.contains(&it)));
    let stops: Vec<_> = own.iter().map(|it| stop_container(docker, &it.id)).collect();
    let ending = tokio::time::timeout(END_WAIT_MAX, future::join_all(stops)).await;
    let outcomes = ending.map_err(|_| DockerError::StillRunning(services.join(", ")))?;
    outcomes.into_iter().try_for_each(|outcome| unless(StatusCode::NOT_FOUND, outcome).map(drop))
}

async fn stop(docker: &Docker, name: &str, saved: &Project, services: &[String]) -> Result<()> {
    // The services are removed instead of scaled to zero. A service without replicas would keep its
    // ports, and a global service can't be scaled.
    for service in services {
        if saved.services.get(service).is_some_and(|saved| !is_job(&saved.spec)) {
            docker.delete(&format!("/services/{service}")).await?;
        }
    }
    let ending = tokio::time::timeout(END_WAIT_MAX, end_containers(docker, name, services)).await;
    ending.map_err(|_| DockerError::StillRunning(services.join(", ")))?
}

async fn end_containers(docker: &Docker, name: &str, services: &[String]) -> Result<()> {
    loop {
        let mut own: Vec<Listed> = docker.get("/containers/json?all=1").await?;
        own.retain(|it| service_of(&it.labels, name).is_some_and(|it| services.contains(&it)));
        let mut stops = Vec::new();
        for container in &own {
            if !is_task(&container.labels) {
                stops.push(stop_container(docker, &container.id));
            }
        }
        for outcome in future::join_all(stops).await {
            unless(StatusCode::NOT_FOUND, outcome)?;
        }
        if !own.iter().any(|container| is_task(&container.labels) && container.is_running()) {
            return Ok(());
        }
        tokio::time::sleep(END_PERIOD).await;
    }
}

/// Stops a container. Docker responds once it has exited. No timeout suits every database, so a
/// container that may be flushing its data is killed only after its own `stop_grace_period`.
async fn stop_container(docker: &Docker, id: &str) -> Result<()> {
    let found: Inspected = docker.get(&format!("/containers/{id}/json")).await?;
    if found.host_config.restart_policy.restarts() {
        let never = RestartPolicy { name: "no".to_owned(), maximum_retry_count: 0 };
        set_restart_policy(docker, id, &never).await?;
    }
    let Inspected { state, config, mounts, .. } = found;
    let is_spared = config.stop_timeout.is_none()
        && mounts.iter().any(Mount::may_hold_data)
        && !stop_signal::is_ignored(state.pid, &config.stop_signal);
    let path = format!("/containers/{id}/stop{}", if is_spared { "?t=-1" } else { "" });
    let mut stopping = pin!(docker.post(&path));
    if let Ok(outcome) = tokio::time::timeout(USUAL_GRACE, &mut stopping).await {
        return outcome;
    }
    if is_spared && stop_signal::was_dropped(state.pid, &config.stop_signal) {
        unless(StatusCode::CONFLICT, docker.post(&format!("/containers/{id}/kill")).await)?;
    }
    stopping.await
}

async fn set_restart_policy(docker: &Docker, id: &str, policy: &RestartPolicy) -> Result<()> {
    let body = ContainerUpdate { restart_policy: policy.clone() };
    docker.post_json(&format!("/containers/{id}/update"), &body).await
}

/// Starts everything that can be started, in the order in which it was last started, and returns
/// the first error.
async fn resume(docker: &Docker, mut saved: Project) -> Result<()> {
    let mut outcomes = Vec::new();
    saved.containers.retain(|container| !container.task && !container.removed);
    saved.containers.sort_by(|a, b| a.started_at.cmp(&b.started_at));
    for DockerContainer { id, was_running, .. } in &saved.containers {
        if let Some(policy) = saved.restart_policies.get(id) {
            outcomes.push(set_restart_policy(docker, id, policy).await);
        }
        if *was_running {
            outcomes.push(docker.post(&format!("/containers/{id}/start")).await);
        }
    }
    for (name, service) in saved.services {
        outcomes.push(create_again(docker, &name, service).await);
    }
    outcomes.into_iter().collect()
}

async fn create_again(docker: &Docker, name: &str, service: SavedService) -> Result<()> {
    let present = docker.document(&format!("/services/{name}")).await;
    if is_job(&service.spec) {
        return Ok(());
    }
    if let Some(present) = unless(StatusCode::NOT_FOUND, present)? {
        if !hold::is_held(&present["Spec"]) {
            return Ok(());
        }
        let held: Service = decode(present)?;
        let removal = hold::remove(docker, &held, &service.summary.nodes);
        let ending = tokio::time::timeout(END_WAIT_MAX, removal).await;
        ending.map_err(|_| DockerError::StillRunning(name.to_owned()))??;
    }
    let nodes: Vec<SwarmNode> = docker.get("/nodes").await?;
    docker.post_json("/services/create", &with_its_data(service, &nodes)).await
}

/// Whether the service is a job. A job is left in its Swarm, because recreating it would run it
/// again.
fn is_job(spec: &Value) -> bool {
    ["/Mode/ReplicatedJob", "/Mode/GlobalJob"].iter().any(|mode| spec.pointer(mode).is_some())
}

/// Returns the spec with which a service is recreated. Swarm could start it on any machine, with
/// empty volumes, so a service with mounts is constrained away from the machines on which it did
/// not run.
fn with_its_data(service: SavedService, nodes: &[SwarmNode]) -> Value {
    let SavedService { summary, mut spec } = service;
    if spec.pointer("/TaskTemplate/ContainerSpec/Mounts").is_some() && !summary.nodes.is_empty() {
        let constraints = &mut spec["TaskTemplate"]["Placement"]["Constraints"];
        let mut all = constraints.as_array().cloned().unwrap_or_default();
        let others = nodes.iter().filter(|node| !summary.nodes.contains(&node.id));
        all.extend(others.map(|node| Value::from(format!("node.id!={}", node.id))));
        *constraints = all.into();
    }
    spec
}
