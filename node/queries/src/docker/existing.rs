//! Looks for existing data that a new volume would not adopt.

use super::api::{Docker, Result, USUAL_ROOT, segment};
use super::content;
use super::objects::{Listed, service_of};
use super::project::{Project, file_of};
use shoal_engine::EngineHandle;
use shoal_wire::v1::from_docker::{DataKind, MountContent, UnadoptedData, WantedVolume};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// Total time limit for finding the last modification in all directories. After that, only the
/// saved state of the migration decides which data is newest.
const SEARCH_MAX: Duration = Duration::from_secs(5);

pub(super) async fn find(
    engine: &EngineHandle,
    docker: Option<&Docker>,
    project: &str,
    wanted: &[WantedVolume],
) -> Result<Vec<UnadoptedData>> {
    let containers: Vec<Listed> = match docker {
        Some(docker) => docker.get("/containers/json?all=1").await?,
        None => Vec::new(),
    };
    let note = Project::noted(&file_of(engine, project)).await?;
    let deadline = Instant::now() + SEARCH_MAX;
    let mut found = Vec::new();
    for volume in wanted {
        let data = UnadoptedData { volume: volume.name.clone(), ..UnadoptedData::default() };
        let local = engine.volume_local(&volume.name).await?.filter(|local| local.is_on_disk);
        if let Some(local) = &local
            && content::of_path(&local.data.to_string_lossy()).await? == MountContent::Directory
        {
            let kind =
                if local.marker.is_some() { DataKind::StampedVolume } else { DataKind::Volume };
            found.push(UnadoptedData { kind, ..data.clone() });
        }
        let mut directories = directories(docker, &containers, project, volume).await?;
        let moved = note.as_ref().map(|note| moved_directories(note, volume)).unwrap_or_default();
        for path in &moved {
            directories.entry(path.clone()).or_default();
        }
        for (path, in_use) in directories {
            if content::of_path(&path).await? != MountContent::Directory {
                continue;
            }
            let by_files = match &local {
                _ if !moved.contains(&path) => Some(false),
                Some(copy) => {
                    content::is_newer(path.clone().into(), copy.data.clone(), deadline).await
                }
                None => None,
            };
            let newer = by_files.unwrap_or(note.as_ref().is_some_and(|it| !it.is_handed_over));
            let has_writer = has_writer(&containers, &volume.name, &path);
            found.push(UnadoptedData {
                path: Some(path),
                in_use,
                has_writer,
                newer,
                ..data.clone()
            });
        }
    }
    Ok(found)
}

/// Returns where Docker stored the volume's data at the time of the last migration. The containers
/// may be gone by now.
fn moved_directories(note: &Project, volume: &WantedVolume) -> Vec<String> {
    let mounts = note.containers.iter().flat_map(|container| {
        let is_own = container.service == volume.service;
        container.mounts.iter().filter(move |mount| {
            mount.volume.as_ref() == Some(&volume.name)
                || (is_own && Path::new(&mount.target) == Path::new(&volume.target))
        })
    });
    mounts.map(|mount| mount.source.clone()).collect()
}

fn has_writer(containers: &[Listed], volume: &str, path: &str) -> bool {
    let mut mounts = containers.iter().filter(|it| it.is_running()).flat_map(|it| &it.mounts);
    mounts
        .any(|it| it.is_writable && (it.name == volume || Path::new(&it.source).starts_with(path)))
}

/// Returns the directories in which Docker may store the volume's data, each with whether a running
/// container of the project uses it.
async fn directories(
    docker: Option<&Docker>,
    containers: &[Listed],
    project: &str,
    volume: &WantedVolume,
) -> Result<BTreeMap<String, bool>> {
    let mut directories = BTreeMap::new();
    directories.extend(volume.path.clone().map(|path| (path, false)));
    directories.extend(path_of(docker, &volume.name).await?.map(|path| (path, false)));
    for container in containers {
        let is_own = service_of(&container.labels, project).as_ref() == Some(&volume.service);
        let target = volume.target.trim_end_matches('/');
        let mount = container.mounts.iter().find(|mount| is_own && mount.destination == target);
        let path = match mount {
            Some(mount) if mount.name.is_empty() => Some(mount.source.clone()),
            Some(mount) => path_of(docker, &mount.name).await?,
            None => None,
        };
        if let Some(path) = path {
            *directories.entry(path).or_default() |= container.is_running();
        }
    }
    Ok(directories)
}

/// Returns the path of a Docker volume. If the Docker daemon is stopped and so can't be queried,
/// the default location is assumed.
async fn path_of(docker: Option<&Docker>, name: &str) -> Result<Option<String>> {
    match docker {
        Some(docker) => Ok(content::of_volume(docker, name).await?.map(|(path, _)| path)),
        None => Ok(Some(format!("{USUAL_ROOT}/volumes/{}/_data", segment(name)?))),
    }
}
