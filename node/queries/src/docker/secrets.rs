//! Reads the secrets and configs of a Swarm.
//!
//! Docker's API does not return a secret's value, and `docker cp` returns an empty file. The value
//! can be read through a container's own view of the file system, which needs no program in the
//! image.

use super::api::{Docker, DockerError, Result, segment, unless, whole};
use super::objects::{DaemonInfo, Image, Inspected, Listed, Service, SwarmFile, service_of};
use super::requests::{
    NewContainerSpec, NewFile, NewMount, NewPlacement, NewRestartPolicy, NewSecretFile, NewService,
    NewTask,
};
use hyper::{Method, StatusCode};
use shoal_wire::docker::value::Base64;
use shoal_wire::v1::from_docker::{SecretContent, SecretPlace, SecretSource};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const SECRET_BYTES_MAX: u64 = 1 << 20;
/// The name of the helper service, and of its image, that mounts a secret which no task has
/// mounted.
const READER: &str = "shoal-secret-reader";
const READER_FILE: &str = "/secret";
/// The helper's image is empty, and it runs the host's `sleep` from these directories. So no
/// registry is needed, and none of the project's programs runs.
const PROGRAM_DIRECTORIES: [&str; 4] = ["/bin", "/lib", "/lib64", "/usr"];
const EMPTY_TAR: [u8; 1024] = [0; 1024];
const READER_WAIT_MAX: Duration = Duration::from_secs(60);
const READER_PERIOD: Duration = Duration::from_millis(250);

/// Held while the service `READER` exists, so that there is only one at a time.
static READING: Mutex<()> = Mutex::const_new(());

pub(super) async fn read(
    docker: &Docker,
    project: &str,
    place: SecretPlace,
) -> Result<SecretContent> {
    let SecretPlace { source, container, name, .. } = place;
    let data = match source {
        SecretSource::Task => {
            let found = inspect(docker, &container).await?;
            if !found.state.running || service_of(&found.config.labels, project).is_none() {
                return Err(DockerError::NotRunning(container));
            }
            read_file(found.state.pid, name).await?
        }
        SecretSource::Config => {
            docker.get::<SwarmFile>(&format!("/configs/{}", segment(&name)?)).await?.spec.data
        }
        SecretSource::Secret => {
            let _turn = READING.lock().await;
            // A daemon that was killed may have left the reader service behind.
            remove_reader(docker).await?;
            let data = read_in_reader(docker, name).await;
            remove_reader(docker).await.and(data)?
        }
    };
    Ok(SecretContent { data })
}

async fn inspect(docker: &Docker, container: &str) -> Result<Inspected> {
    docker.get(&format!("/containers/{}/json", segment(container)?)).await
}

pub(super) async fn read_file(pid: u32, path: String) -> Result<Base64> {
    shoal_spawn::blocking(move || {
        let path = Path::new(&path);
        let read = shoal_tree::Root::open(Path::new(&format!("/proc/{pid}/root")))
            .and_then(|root| root.read(path, SECRET_BYTES_MAX))
            .and_then(|data| data.ok_or_else(|| io::ErrorKind::NotFound.into()));
        read.map(Base64).map_err(DockerError::file("read", path))
    })
    .await
}

async fn read_in_reader(docker: &Docker, name: String) -> Result<Base64> {
    let secret: SwarmFile = docker.get(&format!("/secrets/{}", segment(&name)?)).await?;
    let import = format!("/images/create?fromSrc=-&repo={READER}");
    whole(docker.send(Method::POST, &import, EMPTY_TAR.to_vec()).await?).await?;
    let image: Image = docker.get(&format!("/images/{READER}/json")).await?;
    let info: DaemonInfo = docker.get("/info").await?;
    docker.post_json("/services/create", &reader(secret, image, &info)).await?;
    let service: Service = docker.get(&format!("/services/{READER}")).await?;
    let is_own = |it: &&Listed| it.labels.get("com.docker.swarm.service.id") == Some(&service.id);
    let began = Instant::now();
    while began.elapsed() < READER_WAIT_MAX {
        let running: Vec<Listed> = docker.get("/containers/json").await?;
        if let Some(task) = running.iter().find(is_own) {
            let found = inspect(docker, &task.id).await?;
            return read_file(found.state.pid, READER_FILE.to_owned()).await;
        }
        tokio::time::sleep(READER_PERIOD).await;
    }
    Err(DockerError::NoReader(name))
}

fn reader(secret: SwarmFile, image: Image, info: &DaemonInfo) -> NewService {
    let directories = PROGRAM_DIRECTORIES.into_iter().filter(|path| Path::new(path).exists());
    let bind = |path| NewMount { kind: "bind", source: path, target: path, read_only: true };
    let file = NewFile { name: READER_FILE, uid: "0", gid: "0", mode: 0o400 };
    let task_template = NewTask {
        container_spec: NewContainerSpec {
            // The image is referenced by its id, so that Swarm does not look it up in a registry.
            image: image.id,
            command: ["sleep", "300"],
            stop_signal: "SIGKILL",
            mounts: directories.map(bind).collect(),
            secrets: [NewSecretFile { secret_id: secret.id, secret_name: secret.spec.name, file }],
        },
        placement: NewPlacement { constraints: [format!("node.id=={}", info.swarm.node_id)] },
        restart_policy: NewRestartPolicy { condition: "none" },
    };
    NewService { name: READER, task_template }
}

/// Removes the reader service and its image. The latter is retried, because Docker refuses it until
/// the Swarm has removed the container.
async fn remove_reader(docker: &Docker) -> Result<()> {
    docker.delete(&format!("/services/{READER}")).await?;
    let (image, began) = (format!("/images/{READER}"), Instant::now());
    while began.elapsed() < READER_WAIT_MAX
        && unless(StatusCode::CONFLICT, docker.delete(&image).await)?.is_none()
    {
        tokio::time::sleep(READER_PERIOD).await;
    }
    Ok(())
}
