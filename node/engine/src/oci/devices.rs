//! The devices of a container: those that the user names, or all of the host's when it is
//! privileged.

use crate::config::{DeviceMapping, HostConfig};
use crate::error::{EngineError, Result};
use oci_spec::runtime::{LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType};
use shoal_runtime::spec as base;
use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

/// Directories in /dev that are skipped, because every container has its own, or because they
/// contain no devices.
const OWN_DIRECTORIES: [&str; 4] = ["pts", "shm", "fd", "mqueue"];
/// Devices that every container has already.
const OWN_DEVICES: [&str; 8] =
    ["null", "zero", "full", "random", "urandom", "tty", "console", "ptmx"];
/// How many levels of directories below /dev are searched.
const DEPTH_MAX: usize = 8;

/// Returns the device nodes and cgroup rules for a container. `named` are the CDI devices, each
/// with its access rights. This function blocks.
pub(crate) fn devices(
    host: &HostConfig,
    mut named: Vec<(LinuxDevice, String)>,
) -> Result<(Vec<LinuxDevice>, Vec<LinuxDeviceCgroup>)> {
    let mut nodes = Vec::new();
    let mut rules = base::device_rules();
    if host.privileged {
        rules = vec![base::device_rule(true, LinuxDeviceType::A, None, None, "rwm")];
        host_devices(Path::new("/dev"), 0, &mut nodes);
    }
    for mapping in &host.devices {
        named.extend(mapped(mapping)?.into_iter().map(|node| (node, mapping.permissions.clone())));
    }
    for (mut node, access) in named {
        let access = if access.is_empty() { "rwm" } else { &access };
        if !is_access(access) {
            let reason = format!("invalid permissions `{access}`: expected a subset of rwm");
            return Err(EngineError::invalid(
                format!("device `{}`", node.path().display()),
                reason,
            ));
        }
        // A named pipe gets no cgroup rule, because the kernel would take that as a rule for all
        // devices.
        if node.typ() != LinuxDeviceType::P {
            rules.push(base::device_rule(
                true,
                node.typ(),
                Some(node.major()),
                Some(node.minor()),
                access,
            ));
        }
        if let Some(map) = &host.id_map {
            node.set_uid(map.users.to_host(node.uid().unwrap_or(0)));
            node.set_gid(map.groups.to_host(node.gid().unwrap_or(0)));
        }
        nodes.retain(|known| known.path() != node.path());
        nodes.push(node);
    }
    rules.extend(cgroup_rules(host)?);
    Ok((nodes, rules))
}

fn is_access(text: &str) -> bool {
    (1..=3).contains(&text.len()) && text.chars().all(|c| matches!(c, 'r' | 'w' | 'm'))
}

/// Parses the values of `--device-cgroup-rule`.
pub(crate) fn cgroup_rules(host: &HostConfig) -> Result<Vec<LinuxDeviceCgroup>> {
    let mut rules = Vec::new();
    for text in &host.device_cgroup_rules {
        let invalid = || EngineError::invalid("device cgroup rule format", format!("'{text}'"));
        rules.extend(cgroup_rule(text).ok_or_else(invalid)?);
    }
    Ok(rules)
}

fn cgroup_rule(text: &str) -> Option<Vec<LinuxDeviceCgroup>> {
    let [kind, numbers, access] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let number = |text: &str| match text {
        "*" => Some(None),
        _ => {
            text.parse::<i32>().ok().filter(|number| *number >= 0).map(|number| Some(number.into()))
        }
    };
    let (major, minor) = numbers.split_once(':').filter(|_| is_access(access))?;
    let major = number(major)?;
    let minor = number(minor)?;
    let kinds: &[_] = match kind {
        // Type `a` is expanded to block and character devices, because cgroup v1 would ignore the
        // numbers and the access rights of an `a` rule, and allow everything.
        "a" => &[LinuxDeviceType::B, LinuxDeviceType::C],
        "b" => &[LinuxDeviceType::B],
        "c" => &[LinuxDeviceType::C],
        _ => return None,
    };
    Some(kinds.iter().map(|kind| base::device_rule(true, *kind, major, minor, access)).collect())
}

/// Every device below `dir`. Entries that can't be read, or that vanish during the scan, are left
/// out of the container.
fn host_devices(dir: &Path, depth: usize, nodes: &mut Vec<LinuxDevice>) {
    let Ok(entries) = std::fs::read_dir(dir) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let path = entry.path();
        let is_own = |own: &[&str]| depth == 0 && own.iter().any(|own| name == *own);
        // Symlinks are not followed, because the scan finds their targets anyway.
        let Ok(meta) = entry.metadata() else {
            continue;
        };
        if meta.is_dir() {
            if depth < DEPTH_MAX && !is_own(&OWN_DIRECTORIES) {
                host_devices(&path, depth + 1, nodes);
            }
        } else if !is_own(&OWN_DEVICES)
            && let Some(node) = node(&path, &meta)
        {
            nodes.push(node);
        }
    }
}

/// Returns the device that a mapping names, or all devices in it if it names a directory such as
/// `/dev/dri`.
fn mapped(mapping: &DeviceMapping) -> Result<Vec<LinuxDevice>> {
    let source = Path::new(&mapping.host_path);
    let target =
        if mapping.container_path.is_empty() { source } else { Path::new(&mapping.container_path) };
    let mut nodes = Vec::new();
    host_devices(source, usize::from(source != Path::new("/dev")), &mut nodes);
    if nodes.is_empty() {
        nodes.push(of_host(source)?);
    }
    for node in &mut nodes {
        let below = node.path().iter().skip(source.iter().count());
        node.set_path(target.iter().chain(below).collect());
    }
    Ok(nodes)
}

/// The host's device at `path`.
pub(crate) fn of_host(path: &Path) -> Result<LinuxDevice> {
    let refuse = |reason: &str| {
        EngineError::bad_setting(format!(
            "error gathering device information while adding custom device {path:?}: {reason}"
        ))
    };
    let meta = std::fs::metadata(path).map_err(|err| refuse(&err.to_string().to_lowercase()))?;
    node(path, &meta).ok_or_else(|| refuse("not a device node"))
}

fn node(path: &Path, meta: &Metadata) -> Option<LinuxDevice> {
    let typ = match meta.file_type() {
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_block_device() => LinuxDeviceType::B,
        _ => return None,
    };
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let mut node = LinuxDevice::default();
    node.set_path(path.to_owned())
        .set_typ(typ)
        .set_major(number(nix::sys::stat::major(meta.rdev())))
        .set_minor(number(nix::sys::stat::minor(meta.rdev())))
        .set_file_mode(Some(meta.mode() & 0o7777))
        .set_uid(Some(meta.uid()))
        .set_gid(Some(meta.gid()));
    Some(node)
}
