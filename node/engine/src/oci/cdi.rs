//! The Container Device Interface (CDI). Vendors' specification files list the device nodes,
//! mounts, variables and hooks that a device needs.
//!
//! The files are read at each container start that requests a device. An image can't select a
//! device or pass anything to a hook.

use crate::config::DeviceRequest;
use crate::error::{EngineError, Result};
use crate::oci::devices;
use crate::oci::yaml::{self, text};
use oci_spec::runtime::{Hook, LinuxDevice, LinuxDeviceType, Mount};
use serde::Deserialize;
use serde_json::Value;
use shoal_wire::go;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The changes that the requested devices make to a container.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    pub(crate) env: Vec<String>,
    /// The device nodes, each with its access rights, such as `rwm`.
    pub(crate) nodes: Vec<(LinuxDevice, String)>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) groups: Vec<u32>,
}

/// The devices of all specifications.
#[derive(Default)]
pub(crate) struct Registry {
    /// For each file, the edits that all of its devices need.
    common: Vec<Value>,
    /// The devices, keyed by `vendor/class=name`. Each value is the index of the specification
    /// file, and the device's own edits.
    devices: BTreeMap<String, (usize, Value)>,
    /// A text that names the searched directories, and the files that can't be read.
    searched: String,
}

/// One specification file. A device's edits are parsed only when the device is requested, so that
/// an unsupported edit does not hide the other devices.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Specification {
    kind: String,
    devices: Vec<Device>,
    container_edits: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Device {
    name: Text,
    container_edits: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerEdits {
    env: Vec<Text>,
    additional_gids: Vec<Text>,
    mounts: Vec<MountEdit>,
    device_nodes: Vec<NodeEdit>,
    hooks: Vec<HookEdit>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MountEdit {
    host_path: String,
    container_path: String,
    r#type: String,
    options: Vec<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeEdit {
    path: String,
    host_path: String,
    r#type: String,
    major: Option<i64>,
    minor: i64,
    file_mode: Text,
    permissions: String,
    uid: Text,
    gid: Text,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HookEdit {
    hook_name: String,
    path: String,
    args: Vec<Text>,
    env: Vec<Text>,
    /// The timeout in seconds.
    timeout: Option<i64>,
}

/// Any scalar, read as the text that was written. For example, the YAML `name: 0` means the name
/// "0".
#[derive(Default, Deserialize)]
#[serde(from = "Value")]
struct Text(String);

/// Why a CDI specification file is skipped.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    #[error(transparent)]
    Fields(#[from] go::DecodeError),
    #[error("`kind` must be VENDOR/CLASS")]
    Kind,
}

impl From<Value> for Text {
    fn from(value: Value) -> Self {
        Self(text(&value))
    }
}

/// Resolves the device requests, and returns the edits that they make to the container.
pub(crate) fn edits(requests: &[DeviceRequest], dirs: &[&Path]) -> Result<Edits> {
    let mut edits = Edits::default();
    if requests.is_empty() {
        return Ok(edits);
    }
    let registry = Registry::read(dirs);
    let mut files = BTreeSet::new();
    for request in requests {
        for name in registry.select(request)? {
            let unknown = || {
                registry
                    .error(&format!("CDI device injection failed: unresolvable CDI devices {name}"))
            };
            let (file, own) = registry.devices.get(&name).ok_or_else(unknown)?;
            if files.insert(file) {
                edits.add(&registry.common[*file])?;
            }
            edits.add(own)?;
        }
    }
    Ok(edits)
}

impl Registry {
    /// Reads all specifications. An invalid file makes only its own devices unavailable.
    pub(crate) fn read(dirs: &[&Path]) -> Self {
        let mut registry = Self { searched: format!("searched {dirs:?}"), ..Self::default() };
        for dir in dirs {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            for path in entries.map(|entry| entry.path()).collect::<BTreeSet<_>>() {
                if let Err(reason) = registry.read_file(&path) {
                    registry.searched += &format!("; skipped `{}`: {reason}", path.display());
                }
            }
        }
        registry
    }

    fn read_file(&mut self, path: &Path) -> Result<(), FileError> {
        let read = || std::fs::read_to_string(path);
        let spec: Value = match path.extension().and_then(|ending| ending.to_str()) {
            Some("json") => serde_json::from_slice(read()?.as_bytes())?,
            Some("yaml") => yaml::parse(&read()?)?,
            _ => return Ok(()),
        };
        let spec: Specification = go::decode(spec)?.value;
        if !spec.kind.contains('/') {
            return Err(FileError::Kind);
        }
        for Device { name, container_edits } in spec.devices {
            self.devices
                .insert(format!("{}={}", spec.kind, name.0), (self.common.len(), container_edits));
        }
        self.common.push(spec.container_edits);
        Ok(())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.devices.keys().map(String::as_str)
    }

    fn error(&self, message: &str) -> EngineError {
        EngineError::bad_setting(format!("{message} ({})", self.searched))
    }

    /// Returns the names of the CDI devices that a request selects. `--gpus` selects devices of the
    /// class `gpu`.
    fn select(&self, request: &DeviceRequest) -> Result<Vec<String>> {
        let DeviceRequest { driver, count, device_ids, capabilities, .. } = request;
        if driver == "cdi" {
            return Ok(device_ids.clone());
        }
        let wants_gpu =
            !driver.is_empty() || capabilities.iter().flatten().any(|name| name == "gpu");
        let mut vendors = self.names().filter_map(|name| Some(name.split_once("/gpu=")?.0));
        let fits = |vendor: &&str| driver.is_empty() || vendor.split('.').next() == Some(driver);
        let Some(vendor) = vendors.find(fits).filter(|_| wants_gpu) else {
            let sets: Vec<_> =
                capabilities.iter().map(|set| format!("[{}]", set.join(" "))).collect();
            return Err(self.error(&format!(
                "could not select device driver {driver:?} with capabilities: [{}]: no CDI specification has such \
                 a GPU; generate one with `nvidia-ctk cdi generate` or `amd-ctk cdi generate`",
                sets.join(" ")
            )));
        };
        let name = |id: &str| format!("{vendor}/gpu={id}");
        Ok(match (usize::try_from(*count), device_ids.is_empty()) {
            (Ok(0), _) => device_ids.iter().map(|id| name(id)).collect(),
            (_, false) => {
                return Err(EngineError::bad_setting(
                    "cannot set both Count and DeviceIDs on device request",
                ));
            }
            // The count is capped at one more than the number of devices, which is enough to cause
            // the error about a missing device.
            (Ok(count), _) => {
                (0..count.min(self.devices.len() + 1)).map(|id| name(&id.to_string())).collect()
            }
            (Err(_), _) if self.devices.contains_key(&name("all")) => vec![name("all")],
            (Err(_), _) => {
                self.names().filter(|one| one.starts_with(&name(""))).map(str::to_owned).collect()
            }
        })
    }
}

impl Edits {
    fn add(&mut self, edits: &Value) -> Result<()> {
        if edits.is_null() {
            return Ok(());
        }
        let go::Decoded { value: edits, unknown } = go::decode::<ContainerEdits>(edits.clone())
            .map_err(|err| EngineError::bad_setting(format!("CDI specification: {err}")))?;
        if let Some(key) = unknown.iter().find(|path| !path.contains(['.', '['])) {
            return Err(EngineError::unsupported(
                format!("CDI edit `{key}`"),
                "remove it from the specification",
            ));
        }
        self.env.extend(texts(edits.env));
        self.groups.extend(edits.additional_gids.iter().filter_map(number).filter(|gid| *gid != 0));
        self.mounts.extend(edits.mounts.into_iter().map(mount));
        self.nodes.extend(edits.device_nodes.into_iter().map(node).collect::<Result<Vec<_>>>()?);
        self.hooks.extend(edits.hooks.into_iter().map(hook).collect::<Result<Vec<_>>>()?);
        Ok(())
    }
}

fn mount(edit: MountEdit) -> Mount {
    let kind = if edit.r#type.is_empty() { "bind" } else { &edit.r#type };
    let mut mount = shoal_runtime::spec::mount(&edit.container_path, kind, &edit.host_path, &[]);
    mount.set_options(Some(texts(edit.options)));
    mount
}

fn node(edit: NodeEdit) -> Result<(LinuxDevice, String)> {
    let mut node = LinuxDevice::default();
    if let Some((kind, major)) = edit.r#type.parse::<LinuxDeviceType>().ok().zip(edit.major) {
        node.set_typ(kind).set_major(major).set_minor(edit.minor);
    } else {
        let on_host = if edit.host_path.is_empty() { &edit.path } else { &edit.host_path };
        node = devices::of_host(Path::new(on_host))?;
    }
    let mode = number(&edit.file_mode).or(node.file_mode());
    node.set_path(edit.path.into()).set_file_mode(mode);
    node.set_uid(number(&edit.uid)).set_gid(number(&edit.gid));
    Ok((node, edit.permissions))
}

fn hook(edit: HookEdit) -> Result<Hook> {
    if edit.hook_name != "createContainer" {
        return Err(EngineError::unsupported(
            format!("CDI hook `{}`", edit.hook_name),
            "only createContainer hooks are run",
        ));
    }
    let mut hook = Hook::default();
    hook.set_path(edit.path.into()).set_timeout(edit.timeout);
    hook.set_args(Some(texts(edit.args))).set_env(Some(texts(edit.env)));
    Ok(hook)
}

fn texts(list: Vec<Text>) -> Vec<String> {
    list.into_iter().map(|text| text.0).collect()
}

/// Parses a decimal number, or an octal one such as `0660`.
fn number(Text(text): &Text) -> Option<u32> {
    u32::from_str_radix(text.trim_start_matches("0o"), if text.starts_with('0') { 8 } else { 10 })
        .ok()
}
