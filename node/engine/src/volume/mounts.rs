//! Parses mounts in all the forms in which users can specify them.

use crate::config::ContainerConfig;
use crate::config::mount::{ContainerMount, MountSource, Submounts};
use crate::error::{EngineError, Result};
use crate::info::{MountPoint, MountPointKind};
use shoal_model::Labels;
use shoal_model::spec::MountKind;
use shoal_model::spec::mount::is_tmpfs_flag;
use shoal_model::storage::uploaded_mount::repository_of;
use std::collections::BTreeMap;
use std::path::Path;

/// Maximum length of a volume's name.
const VOLUME_NAME_CHARS_MAX: usize = 255;

/// Propagations of a bind, see mount(2).
const PROPAGATIONS: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// Where programs that drive Docker expect its socket.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// The driver, options and labels that a mount specifies for its volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct VolumeRequest {
    pub(crate) driver: String,
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) labels: Labels,
}

/// A mount as requested. A volume has no path yet, and an anonymous volume has no name yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountRequest {
    pub(crate) point: MountPoint,
    pub(crate) volume: VolumeRequest,
}

/// Returns the mounts of a merged configuration, with parents before children. The user's mounts
/// take precedence over the `inherited` ones, which take precedence over anonymous volumes. Two
/// user mounts on the same target are rejected.
pub(crate) fn requests(
    config: &ContainerConfig,
    inherited: Vec<MountPoint>,
    data_root: &Path,
) -> Result<Vec<MountRequest>> {
    let host = &config.host;
    let request = |point| MountRequest {
        point,
        volume: VolumeRequest { driver: host.volume_driver.clone(), ..VolumeRequest::default() },
    };
    let binds = host.binds.iter().map(|text| parse_bind(text).map(request));
    let memory = host.tmpfs.iter().map(|(target, options)| tmpfs(target, options).map(request));
    let mut found: BTreeMap<String, MountRequest> = BTreeMap::new();
    for own in binds.chain(host.mounts.iter().map(from_mount)).chain(memory) {
        let mut own = own?;
        if own.point.kind == MountPointKind::Bind {
            settle_propagation(&mut own.point, data_root)?;
        } else if own.point.kind == MountPointKind::Volume && own.point.mode.is_empty() {
            "z".clone_into(&mut own.point.mode);
        }
        if let Some(other) = found.insert(own.point.target.clone(), own) {
            return Err(EngineError::bad_setting(format!(
                "Duplicate mount point: {}",
                other.point.target
            )));
        }
    }
    for point in inherited.into_iter().rev() {
        found.entry(point.target.clone()).or_insert_with(|| request(point));
    }
    for target in &config.volumes {
        let point = MountPoint { anonymous: true, ..point(MountPointKind::Volume, target)? };
        found.entry(point.target.clone()).or_insert_with(|| request(point));
    }
    Ok(found.into_values().collect())
}

/// Redirects a bind mount of Docker's socket to this daemon's socket, if the machine has no such
/// file. A directory with the socket's name is only a leftover from a bind mount whose missing
/// source was created.
pub(crate) fn redirect_docker_socket(point: &mut MountPoint, own: &Path) {
    let source = Path::new(&point.source);
    let is_socket = DOCKER_SOCKETS.iter().any(|it| source == Path::new(it));
    if point.kind == MountPointKind::Bind && is_socket && (!source.exists() || source.is_dir()) {
        (point.source, point.create_source) = (own.to_string_lossy().into_owned(), false);
    }
}

/// Returns whether a bind mount's source overlaps the data root, and so may contain the engine's
/// own mounts.
pub(crate) fn overlaps(point: &MountPoint, data_root: &Path) -> bool {
    data_root.starts_with(&point.source) || Path::new(&point.source).starts_with(data_root)
}

/// Fills in a bind's default propagation. A bind that overlaps the data root must be `rslave` or
/// `rshared`, because a private copy of the engine's mounts would keep their devices busy for as
/// long as the container runs.
fn settle_propagation(point: &mut MountPoint, data_root: &Path) -> Result<()> {
    match (point.propagation.as_str(), overlaps(point, data_root)) {
        ("", false) => "rprivate".clone_into(&mut point.propagation),
        ("", true) => "rslave".clone_into(&mut point.propagation),
        ("rslave" | "rshared", _) | (_, false) => {}
        (_, true) => {
            let reason = format!(
                "must use either propagation mode \"rslave\" or \"rshared\" when mount source is within the daemon \
                 root, daemon root: {data_root:?}, bind mount source: {:?}",
                point.source
            );
            return Err(EngineError::invalid("mount config", reason));
        }
    }
    Ok(())
}

/// Checks the name of a volume.
pub(crate) fn check_volume_name(name: &str) -> Result<()> {
    if name.len() == 1 {
        return Err(EngineError::bad_setting(
            "volume name is too short, names should be at least two alphanumeric characters",
        ));
    }
    let good = name.len() <= VOLUME_NAME_CHARS_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if good {
        Ok(())
    } else {
        Err(EngineError::invalid(
            "volume name",
            format!(
                "\"{name}\" includes invalid characters for a local volume name, only \
                 \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path"
            ),
        ))
    }
}

fn point(kind: MountPointKind, target: &str) -> Result<MountPoint> {
    Ok(MountPoint {
        kind,
        name: String::new(),
        source: String::new(),
        target: clean_target(target)?,
        writable: true,
        propagation: String::new(),
        mode: String::new(),
        anonymous: false,
        copy_up: kind == MountPointKind::Volume,
        create_source: false,
        subpath: String::new(),
        submounts: Submounts::Included,
        has_device: false,
        plugin: None,
        image_id: String::new(),
    })
}

/// Returns a mount target without `.`, `..` and double slashes. Rejects a relative path and the
/// root directory.
fn clean_target(target: &str) -> Result<String> {
    let refuse = |reason: &str| EngineError::invalid("mount path", format!("'{target}' {reason}"));
    if !target.starts_with('/') {
        return Err(refuse("mount path must be absolute"));
    }
    Some(clean_path(target))
        .filter(|path| path != "/")
        .ok_or_else(|| refuse("destination can't be '/'"))
}

/// Normalizes a path to an absolute one without `.`, `..` and double slashes.
pub(crate) fn clean_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Returns whether a path lexically stays below its starting directory. Symlinks are handled by the
/// runtime.
fn is_local(path: &str) -> bool {
    let deeper = |depth: u32, part| match part {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    };
    !path.starts_with('/') && path.split('/').try_fold(0, deeper).is_some()
}

fn tmpfs(target: &str, options: &str) -> Result<MountPoint> {
    // The `bind` options are rejected, because the runtime would treat the mount as a bind mount of
    // the path `tmpfs`.
    if let Some(word) =
        options.split(',').find(|word| word.ends_with("bind") && !word.contains('='))
    {
        return Err(EngineError::invalid("tmpfs option", format!("{word:?}")));
    }
    let writable = options.rsplit(',').find(|word| matches!(*word, "ro" | "rw")) != Some("ro");
    Ok(MountPoint { writable, mode: options.to_owned(), ..point(MountPointKind::Tmpfs, target)? })
}

fn parse_bind(text: &str) -> Result<MountPoint> {
    let refuse = || EngineError::invalid("volume specification", format!("'{text}'"));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => ("", *target, ""),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(refuse()),
    };
    if parts.len() > 1 && source.is_empty() {
        return Err(refuse());
    }
    let is_path = source.starts_with('/');
    let kind = if is_path { MountPointKind::Bind } else { MountPointKind::Volume };
    let mut point = point(kind, target)
        .map_err(|err| EngineError::bad_setting(format!("{}: {err}", refuse())))?;
    if is_path {
        source.clone_into(&mut point.source);
        point.create_source = true;
    } else if source.is_empty() {
        point.anonymous = true;
    } else {
        check_volume_name(source)?;
        source.clone_into(&mut point.name);
    }
    apply_mode(&mut point, options)?;
    Ok(point)
}

/// Applies the options of the short form. Each kind of option may appear only once.
fn apply_mode(point: &mut MountPoint, mode: &str) -> Result<()> {
    // The SELinux labels (`z`, `Z`) and the hints for other operating systems (`cached` and so on)
    // are accepted, but have no effect.
    let kinds: [&[&str]; 5] = [
        &["ro", "rw"],
        &["nocopy"],
        &PROPAGATIONS,
        &["z", "Z"],
        &["cached", "delegated", "consistent"],
    ];
    let words = || mode.split(',').filter(|word| !word.is_empty());
    let found = kinds.map(|kind| words().find(|word| kind.contains(word)));
    let [access, no_copy, propagation, ..] = found;
    let misplaced = if point.kind == MountPointKind::Bind { no_copy } else { propagation };
    if misplaced.is_some() || found.iter().flatten().count() != words().count() {
        return Err(EngineError::invalid(
            "mode",
            format!("{mode} (of the mount on {})", point.target),
        ));
    }
    point.writable = access != Some("ro");
    point.copy_up &= no_copy.is_none();
    point.propagation = propagation.unwrap_or_default().to_owned();
    point.mode = mode.to_owned();
    Ok(())
}

fn from_mount(mount: &ContainerMount) -> Result<MountRequest> {
    let kind = match mount.kind {
        MountSource::Common(MountKind::Bind { .. }) => MountPointKind::Bind,
        MountSource::Common(MountKind::Volume { .. }) => MountPointKind::Volume,
        MountSource::Common(MountKind::Tmpfs { .. }) => MountPointKind::Tmpfs,
        MountSource::Image(_) => MountPointKind::Image,
    };
    let field = format!("mount config for type {:?}", kind.as_str());
    check_mount(mount).map_err(|reason| EngineError::invalid(&field, reason))?;
    let options = &mount.options;
    let mut volume = VolumeRequest::default();
    let mut point = MountPoint {
        writable: !mount.read_only,
        create_source: options.create_source,
        subpath: options.subpath.clone(),
        submounts: options.submounts,
        ..point(kind, &mount.target).map_err(|err| EngineError::invalid(field, err.to_string()))?
    };
    match mount.kind.clone() {
        MountSource::Common(MountKind::Bind { source, propagation }) => {
            (point.source, point.propagation) = (source, propagation);
        }
        MountSource::Common(MountKind::Volume { name, driver, options, labels, no_copy }) => {
            (point.copy_up, point.anonymous, point.name) = (!no_copy, name.is_empty(), name);
            volume = VolumeRequest { driver, options, labels };
        }
        MountSource::Common(MountKind::Tmpfs { size_bytes, mode }) => {
            let mut words = options.tmpfs_flags.clone();
            words.extend(mount.read_only.then(|| "ro".to_owned()));
            words.extend((size_bytes > 0).then(|| format!("size={size_bytes}")));
            words.extend((mode != 0).then(|| format!("mode={mode:o}")));
            point.mode = words.join(",");
        }
        MountSource::Image(name) => {
            // The only image mounts that can be writable are uploaded bind mounts, because they are
            // mounted as a copy.
            point.writable &= repository_of(&name).is_some();
            point.name = name;
        }
    }
    Ok(MountRequest { point, volume })
}

/// Why a mount is not valid, in Docker's words.
#[derive(Debug, thiserror::Error)]
enum MountError {
    #[error("invalid option: {flag}")]
    TmpfsOption { flag: String },
    #[error("field Target must not be empty")]
    NoTarget,
    #[error("subpath must be a relative path within the volume")]
    Subpath,
    #[error("field Source must not be empty")]
    NoSource,
    #[error("invalid mount path: '{path}' mount path must be absolute")]
    RelativeSource { path: String },
    #[error("invalid propagation mode: {word}")]
    Propagation { word: String },
    #[error("must not set Subpath when using anonymous volumes")]
    AnonymousSubpath,
}

fn check_mount(mount: &ContainerMount) -> Result<(), MountError> {
    use MountSource::{Common, Image};
    let options = &mount.options;
    if let Some(flag) = options.tmpfs_flags.iter().find(|flag| !is_tmpfs_flag(flag)) {
        return Err(MountError::TmpfsOption { flag: flag.clone() });
    }
    Err(match &mount.kind {
        _ if mount.target.is_empty() => MountError::NoTarget,
        _ if !is_local(&options.subpath) => MountError::Subpath,
        Common(MountKind::Bind { source, .. }) | Image(source) if source.is_empty() => {
            MountError::NoSource
        }
        Common(MountKind::Bind { source, .. }) if !source.starts_with('/') => {
            MountError::RelativeSource { path: source.clone() }
        }
        Common(MountKind::Bind { propagation: word, .. })
            if !word.is_empty() && !PROPAGATIONS.contains(&word.as_str()) =>
        {
            MountError::Propagation { word: word.clone() }
        }
        Common(MountKind::Volume { name, .. })
            if name.is_empty() && !options.subpath.is_empty() =>
        {
            MountError::AnonymousSubpath
        }
        _ => return Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(bind: &str, expected: &str) {
        let text = match parse_bind(bind) {
            Err(_) => "refused".to_owned(),
            Ok(point) => format!(
                "{} {}{} -> {} {}",
                point.kind.as_str(),
                point.name,
                point.source,
                point.target,
                if point.writable { "rw" } else { "ro" }
            ),
        };
        assert_eq!(text, expected, "{bind}");
    }

    #[test]
    fn short_forms_are_read() {
        check("/src:/dst", "bind /src -> /dst rw");
        check("/src:/dst/../x//y:ro", "bind /src -> /x/y ro");
        check("data:/dst", "volume data -> /dst rw");
        check("/dst", "volume  -> /dst rw");
        check("data:/dst:nocopy,ro", "volume data -> /dst ro");
        for bad in [
            "",
            ":/x",
            "a:b:c:d",
            "data:dst",
            "/a:/",
            "./a:/x",
            "x:/y",
            "/a:/b:zap",
            "/a:/b:ro,rw",
            "/a:/b:nocopy",
        ] {
            check(bad, "refused");
        }
    }

    #[test]
    fn parents_come_first_and_duplicates_are_refused() {
        let mut config = ContainerConfig::default();
        config.host.binds = vec!["/a:/data/sub".to_owned(), "vol:/data".to_owned()];
        config.volumes.insert("/data".to_owned());
        let targets: Vec<_> = requests(&config, Vec::new(), Path::new("/root"))
            .unwrap()
            .into_iter()
            .map(|request| request.point.target)
            .collect();
        assert_eq!(targets, ["/data", "/data/sub"]);
        config.host.binds.push("/b:/data".to_owned());
        assert!(requests(&config, Vec::new(), Path::new("/root")).is_err());
    }
}
