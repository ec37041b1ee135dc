//! Creates a container. All validation of a request happens here, and a failed creation leaves
//! nothing behind.

use super::actor::ContainerParts;
use super::directory::Peer;
use super::env::Env;
use super::record::{ContainerDir, ContainerRecord, StateRecord};
use super::{project_mounts, start};
use crate::config::network_request::NetworkRequest;
use crate::config::{
    ContainerConfig, HostConfig, NamespaceMode, NetworkMode, RestartPolicy, merge,
};
use crate::disk::{self, Durability, blocking};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::event::By;
use crate::images::rootfs::Layers;
use crate::info::{MountPoint, MountPointKind};
use crate::network::etc_files;
use crate::volume::mounts::{self, MountRequest};
use crate::volume::{EnsureVolume, GetVolume, RemoveVolume, UnuseVolumes, UseVolumes};
use shoal_image::Image;
use shoal_model::ContainerId;
use shoal_model::spec::container::SysctlNamespace;
use std::path::Path;
use std::sync::Arc;

/// A container that is on disk and not yet known to the supervisor.
pub(crate) struct Made {
    pub(crate) parts: ContainerParts,
    pub(crate) warnings: Vec<String>,
}

/// Creates a container under a name that the supervisor has reserved for it.
pub(crate) async fn create(
    env: &Arc<Env>,
    id: ContainerId,
    name: String,
    mut config: ContainerConfig,
) -> Result<Made> {
    let image = find_image(env, &config.image)?;
    check_exposed_ports(&config, &image)?;
    merge::merge(&mut config, &image)?;
    config.host.log = config.host.log.with_defaults(&env.options);
    let command = merge::command(&config)?;
    check(&config)?;
    let mut warnings = warnings(&config);
    let network_mode = network_mode(env, &mut config).await?;
    warnings.extend(env.policy().admit(&mut config)?);
    resolve_namespaces(env, &mut config.host).await?;
    let inherited = inherited_mounts(env, &config).await?;
    let mut requests = mounts::requests(&config, inherited, &env.options.data_root)?;
    reuse_kept_volumes(env, &config, &mut requests).await?;
    project_mounts::redirect(env, &config, &mut requests)?;
    let lease = env
        .images
        .lease(&image, &id.to_string())
        .map_err(|err| EngineError::Image { kind: ErrorKind::Conflict, message: chain(&err) })?;
    let mut made_volumes = Vec::new();
    let made = async {
        let mut points =
            mount_points(env, id, requests, config.host.id_map.as_ref(), &mut made_volumes).await?;
        copy_up(env, &image, &points).await?;
        project_mounts::prepare(env, &image, &config, &mut points).await?;
        let record = ContainerRecord {
            id,
            name,
            created: crate::clock::now(),
            image_id: image.id.to_string(),
            config: Arc::new(config),
            path: command.path,
            args: command.args,
            mounts: Arc::new(points),
            network_mode,
            unreadable: None,
        };
        write(env, record).await
    }
    .await;
    match made {
        Ok((dir, record)) => Ok(Made {
            warnings: [warnings, super::connect::warnings(env, &record.config).await].concat(),
            parts: ContainerParts {
                env: Arc::clone(env),
                dir,
                record: Arc::new(record),
                state: StateRecord::default(),
                shim: None,
                lease: Some(lease),
            },
        }),
        Err(err) => {
            undo(env, id, made_volumes).await;
            Err(err)
        }
    }
}

fn host_name() -> Result<String> {
    let name = nix::unistd::gethostname();
    let name = name.map_err(|errno| EngineError::disk("read", "the host's name")(errno.into()))?;
    Ok(name.to_string_lossy().into_owned())
}

/// Resolves the network mode, and the network requests that it implies.
async fn network_mode(env: &Arc<Env>, config: &mut ContainerConfig) -> Result<NetworkMode> {
    super::connect::settle(env, config).await?;
    let mode = resolve_network(env, &config.host.network_mode).await?;
    if mode == NetworkMode::Host && config.hostname.is_empty() {
        // As in Docker, a container on the host network uses the host's name.
        config.hostname = host_name()?;
    }
    Ok(mode)
}

/// Removes the volumes of a container whose creation failed.
async fn undo(env: &Env, id: ContainerId, made_volumes: Vec<String>) {
    let hidden = hidden_dir(&env.containers_dir, id);
    env.sources.forget(id);
    let undone = async {
        env.volumes.send(UnuseVolumes(id)).await?;
        for name in made_volumes {
            // Only the volume's record is removed, because a plugin's volume may have contained
            // data before.
            match env.volumes.send(By(RemoveVolume(name), None)).await? {
                // A conflict is not an error: another container has started using the new named
                // volume in the meantime, so the volume stays.
                Ok(()) | Err(EngineError::Conflict { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        blocking("volume notes", move || disk::remove_dir_all(&hidden)).await
    }
    .await;
    if let Err(err) = undone {
        tracing::warn!(container_id = %id, err = chain(&err), "failed to remove the volumes of a container that could not be created");
    }
}

fn find_image(env: &Env, name: &str) -> Result<Image> {
    if name.is_empty() {
        return Err(EngineError::invalid("image", "no image specified"));
    }
    env.images.resolve(name).map_err(|err| crate::images::resolve_error(name, err))
}

/// Writes the directory under a hidden name and makes it visible by one rename.
async fn write(env: &Arc<Env>, record: ContainerRecord) -> Result<(ContainerDir, ContainerRecord)> {
    let containers = env.containers_dir.clone();
    blocking("container directory", move || {
        let hidden = hidden_dir(&containers, record.id);
        let dir = ContainerDir::new(&containers, &record.id);
        let made = ContainerDir::at(hidden.clone()).populate(&record).and_then(|()| {
            std::fs::rename(&hidden, dir.path())
                .map_err(EngineError::disk("create", dir.path()))?;
            match record.durability() {
                Durability::Synced => disk::sync_dir(&containers),
                Durability::Cached | Durability::Volatile => Ok(()),
            }
        });
        if let Err(err) = made {
            disk::remove_dir_all(&hidden)?;
            return Err(err);
        }
        Ok((dir, record))
    })
    .await
}

fn check(config: &ContainerConfig) -> Result<()> {
    let host = &config.host;
    check_health(config)?;
    host.log.check()?;
    if !config.stop_signal.is_empty() {
        crate::config::signal::parse(&config.stop_signal)?;
    }
    if host.auto_remove && host.restart_policy != RestartPolicy::No {
        return Err(EngineError::invalid(
            "restart policy",
            "can't create 'AutoRemove' container with restart policy",
        ));
    }
    if !config.working_dir.is_empty() && !config.working_dir.starts_with('/') {
        return Err(EngineError::invalid(
            "working directory",
            format!(
                "the working directory '{}' is invalid, it needs to be an absolute path",
                config.working_dir
            ),
        ));
    }
    for entry in &host.extra_hosts {
        if etc_files::split_extra_host(entry).is_none() {
            return Err(EngineError::invalid(
                "extra host",
                format!("bad format for add-host: \"{entry}\""),
            ));
        }
    }
    for address in &host.dns {
        if address.parse::<std::net::IpAddr>().is_err() {
            return Err(EngineError::invalid("dns", format!("{address} is not an ip address")));
        }
    }
    check_conflicts(config)
}

/// The longest host name that the kernel accepts.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Docker's minimum for the durations in a health check. A value of zero selects the default.
const HEALTH_TIME_MIN_NS: u64 = 1_000_000;

fn check_health(config: &ContainerConfig) -> Result<()> {
    let Some(check) = &config.healthcheck else {
        return Ok(());
    };
    for (field, ns) in [
        ("Interval", check.interval_ns),
        ("Timeout", check.timeout_ns),
        ("StartPeriod", check.start_period_ns),
        ("StartInterval", check.start_interval_ns),
    ] {
        if (1..HEALTH_TIME_MIN_NS).contains(&ns) {
            let reason = format!("{field} in Healthcheck cannot be less than 1ms");
            return Err(EngineError::invalid("health check", reason));
        }
    }
    Ok(())
}

/// Allows only sysctls of a namespace that is not the host's. Any other would change the whole
/// machine.
fn check_sysctl(key: &str, host: &HostConfig) -> Result<()> {
    let refused = |why: String| EngineError::invalid("sysctl", why);
    let shared = match SysctlNamespace::of(key).map_err(|err| refused(err.to_string()))? {
        SysctlNamespace::Network if host.network_mode == NetworkMode::Host => "network",
        SysctlNamespace::Ipc if host.ipc_mode == NamespaceMode::Host => "IPC",
        SysctlNamespace::Network | SysctlNamespace::Ipc => return Ok(()),
    };
    Err(refused(format!("`{key}` is not allowed in the host's {shared} namespace")))
}

/// Rejects settings that are mutually exclusive.
fn check_conflicts(config: &ContainerConfig) -> Result<()> {
    let host = &config.host;
    if host.uts_mode == NamespaceMode::Host && !config.hostname.is_empty() {
        return Err(EngineError::invalid(
            "hostname",
            "conflicting options: hostname and the UTS mode",
        ));
    }
    if matches!(host.network_mode, NetworkMode::Container(_)) && !host.port_bindings.is_empty() {
        return Err(EngineError::invalid(
            "port bindings",
            "conflicting options: port publishing and the container type network mode",
        ));
    }
    if matches!(host.network_mode, NetworkMode::Container(_)) && !config.hostname.is_empty() {
        return Err(EngineError::invalid(
            "hostname",
            "conflicting options: hostname and the network mode",
        ));
    }
    for key in host.sysctls.keys() {
        check_sysctl(key, host)?;
    }
    if let Some(entry) = config.env.iter().find(|entry| entry.is_empty() || entry.starts_with('='))
    {
        return Err(EngineError::invalid(
            "environment variable",
            format!("{entry}: its name is empty"),
        ));
    }
    if config.hostname.len() > HOSTNAME_BYTES_MAX {
        let reason = format!("it is too long (maximum {HOSTNAME_BYTES_MAX} bytes)");
        return Err(EngineError::invalid("hostname", reason));
    }
    Ok(())
}

/// Rejects exposed ports on a container that joins another container's network. Ports that the
/// image exposes are accepted, because `inspect` shows them, and its output may be sent to `create`
/// again.
fn check_exposed_ports(config: &ContainerConfig, image: &Image) -> Result<()> {
    // A container with port bindings passes here, because another check refuses those with a more
    // specific error.
    let host = &config.host;
    if !matches!(host.network_mode, NetworkMode::Container(_)) || !host.port_bindings.is_empty() {
        return Ok(());
    }
    if config.exposed_ports.is_subset(&merge::exposed_ports(image)?) {
        return Ok(());
    }
    Err(EngineError::invalid(
        "exposed ports",
        "conflicting options: port exposing and the container type network mode",
    ))
}

/// Finds a container that the configuration refers to. A missing container is not reported as "not
/// found", because clients interpret that as a missing image, and try to pull the image.
async fn other_container(env: &Env, field: &str, name: &str) -> Result<Peer> {
    let found = env.find_container(name).await;
    found.map_err(|err| match err {
        EngineError::NoSuch { .. } => EngineError::invalid(field, err.to_string()),
        other => other,
    })
}

/// Returns the id of the container whose network is joined. If that container doesn't exist yet,
/// the name is kept, and is resolved at each start.
async fn joined_container(env: &Env, name: &str) -> Result<String> {
    if name.is_empty() {
        return Err(EngineError::invalid(
            "network mode",
            "invalid container format container:<name|id>",
        ));
    }
    match env.find_container(name).await {
        Err(EngineError::NoSuch { .. }) => Ok(name.to_owned()),
        found => Ok(found?.id.to_string()),
    }
}

async fn resolve_network(env: &Env, mode: &NetworkMode) -> Result<NetworkMode> {
    match mode {
        NetworkMode::Container(name) => {
            Ok(NetworkMode::Container(joined_container(env, name).await?))
        }
        other => Ok(other.clone()),
    }
}

/// Replaces the names of containers whose namespaces are joined with their ids, which no rename
/// changes. As in Docker, these containers must exist already.
async fn resolve_namespaces(env: &Env, host: &mut HostConfig) -> Result<()> {
    for (field, mode) in [("PID mode", &mut host.pid_mode), ("IPC mode", &mut host.ipc_mode)] {
        if let NamespaceMode::Container(name) = mode {
            *name = other_container(env, field, name).await?.id.to_string();
        }
    }
    Ok(())
}

/// Returns the mounts inherited from `--volumes-from` containers. An anonymous volume is removed
/// with the last container that uses it.
async fn inherited_mounts(env: &Env, config: &ContainerConfig) -> Result<Vec<MountPoint>> {
    let mut inherited = Vec::new();
    for text in &config.host.volumes_from {
        let (name, mode) = text.split_once(':').unwrap_or((text, "rw"));
        if !mode.split(',').all(|word| matches!(word, "ro" | "rw" | "z" | "Z")) {
            return Err(EngineError::invalid(
                "volumes-from",
                format!("'{text}': invalid mode: {mode}"),
            ));
        }
        let info = other_container(env, "volumes-from", name).await?.info();
        for point in info.mounts.iter().filter(|point| point.kind != MountPointKind::Tmpfs) {
            let writable = point.writable && !mode.contains("ro");
            inherited.push(MountPoint { writable, copy_up: false, ..point.clone() });
        }
    }
    Ok(inherited)
}

/// Replaces new anonymous volumes with the [kept volumes](ContainerConfig::kept_volumes) that still
/// exist.
async fn reuse_kept_volumes(
    env: &Env,
    config: &ContainerConfig,
    requests: &mut [MountRequest],
) -> Result<()> {
    for MountRequest { point, .. } in requests.iter_mut().filter(|request| request.point.anonymous)
    {
        if let Some(name) = config.kept_volumes.get(&point.target)
            && let Ok(kept) = env.volumes.send(GetVolume(name.clone())).await?
        {
            point.source = kept.mountpoint.to_string_lossy().into_owned();
            point.name = kept.name;
        }
    }
    Ok(())
}

/// Resolves the source of every mount, and protects it from removal. The names of newly created
/// volumes are added to `made`.
async fn mount_points(
    env: &Env,
    id: ContainerId,
    requests: Vec<MountRequest>,
    id_map: Option<&shoal_runtime::IdMap>,
    made: &mut Vec<String>,
) -> Result<Vec<MountPoint>> {
    let mut points = Vec::with_capacity(requests.len());
    for MountRequest { mut point, volume } in requests {
        let _no_removal =
            if point.is_project_copy() { Some(env.project_copies.read().await) } else { None };
        if let Some(socket) = &env.options.api_socket {
            mounts::redirect_docker_socket(&mut point, socket);
        }
        match point.kind {
            MountPointKind::Bind => start::check_source(&point, id_map)?,
            MountPointKind::Image if point.source.is_empty() => {
                env.sources.find_image(&mut point)?
            }
            MountPointKind::Volume if point.source.is_empty() => {
                if point.anonymous {
                    point.name = crate::clock::hex_id();
                    note_volume(env, id, &point.name).await?;
                }
                let name = point.name.clone();
                let anonymous = point.anonymous;
                let before = crate::clock::now();
                let info = env
                    .drivers
                    .ensure(By(EnsureVolume { name, anonymous, request: volume }, None))
                    .await?;
                point.source = info.mountpoint.to_string_lossy().into_owned();
                point.has_device = info.is_elsewhere();
                point.plugin = Some(info.driver).filter(|driver| driver != "local");
                made.extend((info.created >= before).then_some(info.name));
            }
            MountPointKind::Image | MountPointKind::Volume | MountPointKind::Tmpfs => {}
        }
        if point.kind == MountPointKind::Volume {
            env.volumes
                .send(UseVolumes { container: id, names: vec![point.name.clone()] })
                .await??;
        }
        points.push(point);
    }
    env.sources.keep_images(id, &points)?;
    Ok(points)
}

/// Records an anonymous volume before it is created. If the engine dies before the container
/// becomes visible, the next engine removes the volume together with the container's hidden
/// directory.
async fn note_volume(env: &Env, id: ContainerId, name: &str) -> Result<()> {
    let path = hidden_dir(&env.containers_dir, id).join(VOLUME_NOTES).join(name);
    blocking("volume note", move || {
        let dir = path.parent().unwrap_or(Path::new("/"));
        disk::create_dir_all(dir, 0o700)?;
        std::fs::write(&path, []).map_err(EngineError::disk("write", &path))
    })
    .await
}

/// A subdirectory of a hidden container directory. It contains one file named after each of the
/// container's anonymous volumes.
pub(crate) const VOLUME_NOTES: &str = "volumes";

fn hidden_dir(containers: &Path, id: ContainerId) -> std::path::PathBuf {
    containers.join(format!(".new-{id}"))
}

/// Fills empty volumes with the image's content at their targets.
async fn copy_up(env: &Arc<Env>, image: &Image, points: &[MountPoint]) -> Result<()> {
    let wanted: Vec<MountPoint> = points
        .iter()
        .filter(|point| point.kind == MountPointKind::Volume && point.copy_up)
        .cloned()
        .collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let lower = env.lower(image).await?;
    env.sources
        .during(&wanted.clone(), move || {
            let mut root = None;
            for point in &wanted {
                crate::volume::fill_mount(point, |to| {
                    let root = match &mut root {
                        Some(root) => root,
                        empty => {
                            empty.insert(Layers { lower: lower.clone(), upper: None }.mount()?)
                        }
                    };
                    crate::volume::copy::copy_up(root, Path::new(&point.target), to)
                })?;
            }
            Ok(())
        })
        .await
}

/// Returns warnings about settings that Docker accepts, but that have no effect if the container
/// has no networks of its own.
fn warnings(config: &ContainerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    let mode = &config.host.network_mode;
    if matches!(mode, NetworkMode::Bridge | NetworkMode::Named(_)) {
        return warnings;
    }
    let any = |is_set: fn(&NetworkRequest) -> bool| config.networks.iter().any(is_set);
    for (is_set, what) in [
        (!config.host.port_bindings.is_empty() || config.host.publish_all_ports, "Published ports"),
        (any(|request| request.mac.is_some()), "MAC addresses"),
        (any(|request| !request.link_local.is_empty()), "Link-local addresses"),
        (any(|request| !request.links.is_empty()), "Links"),
        (any(|request| !request.driver_options.is_empty()), "Driver options"),
    ] {
        warnings
            .extend(is_set.then(|| format!("{what} are discarded when using {mode} network mode")));
    }
    warnings
}
