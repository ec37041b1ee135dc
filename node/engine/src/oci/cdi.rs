//! The Container Device Interface: vendors' files say which nodes, mounts, variables and hooks a device needs.
//!
//! The files are read at each start that requests a device. Nothing in an image selects a device or reaches a hook.

use crate::config::DeviceRequest;
use crate::error::{EngineError, Result};
use crate::oci::devices;
use crate::oci::yaml::{self, text};
use oci_spec::runtime::{Hook, LinuxDevice, LinuxDeviceType, Mount};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The changes that the requested devices make to a container.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    pub(crate) env: Vec<String>,
    /// Each with its access: `rwm`.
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
    /// By `vendor/class=name`: the index of the file, and the device's own edits.
    devices: BTreeMap<String, (usize, Value)>,
    /// The directories, and the files that can't be read.
    searched: String,
}

/// Resolves the requests.
pub(crate) fn edits(requests: &[DeviceRequest], dirs: &[&Path]) -> Result<Edits> {
    let mut edits = Edits::default();
    if requests.is_empty() {
        return Ok(edits);
    }
    let (registry, mut files) = (Registry::read(dirs), BTreeSet::new());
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
    /// A broken file hides only its own devices.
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

    fn read_file(&mut self, path: &Path) -> Result<(), String> {
        let read = || std::fs::read_to_string(path).map_err(|err| err.to_string());
        let spec: Value = match path.extension().and_then(|ending| ending.to_str()) {
            Some("json") => {
                serde_json::from_slice(read()?.as_bytes()).map_err(|err| err.to_string())?
            }
            Some("yaml") => yaml::parse(&read()?)?,
            _ => return Ok(()),
        };
        let kind = spec["kind"].as_str().filter(|kind| kind.contains('/'));
        let kind = kind.ok_or("`kind` must be VENDOR/CLASS")?;
        for device in items(&spec["devices"]) {
            let name = format!("{kind}={}", text(&device["name"]));
            self.devices.insert(name, (self.common.len(), device["containerEdits"].clone()));
        }
        self.common.push(spec["containerEdits"].clone());
        Ok(())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.devices.keys().map(String::as_str)
    }

    fn error(&self, message: &str) -> EngineError {
        EngineError::bad_setting(format!("{message} ({})", self.searched))
    }

    /// `--gpus` means the devices of the class `gpu`.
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
            // One more than there are is enough for the error.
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
        for (key, list) in edits.as_object().into_iter().flatten() {
            match key.as_str() {
                "env" => self.env.extend(texts(list)),
                "additionalGids" => {
                    self.groups.extend(items(list).filter_map(number).filter(|gid| *gid != 0))
                }
                "mounts" => self.mounts.extend(items(list).map(mount)),
                "deviceNodes" => {
                    self.nodes.extend(items(list).map(node).collect::<Result<Vec<_>>>()?)
                }
                "hooks" => self.hooks.extend(items(list).map(hook).collect::<Result<Vec<_>>>()?),
                _ => {
                    return Err(EngineError::unsupported(
                        format!("CDI edit `{key}`"),
                        "remove it from the specification",
                    ));
                }
            }
        }
        Ok(())
    }
}

fn mount(entry: &Value) -> Mount {
    let [target, kind, source] = ["containerPath", "type", "hostPath"].map(|key| text(&entry[key]));
    let kind = if kind.is_empty() { "bind" } else { &kind };
    let mut mount = shoal_runtime::spec::mount(&target, kind, &source, &[]);
    mount.set_options(Some(texts(&entry["options"])));
    mount
}

fn node(entry: &Value) -> Result<(LinuxDevice, String)> {
    let [path, on_host, access] = ["path", "hostPath", "permissions"].map(|key| text(&entry[key]));
    let kind = text(&entry["type"]).parse::<LinuxDeviceType>().ok();
    let mut node = LinuxDevice::default();
    if let Some((kind, major)) = kind.zip(entry["major"].as_i64()) {
        node.set_typ(kind).set_major(major).set_minor(entry["minor"].as_i64().unwrap_or(0));
    } else {
        node = devices::of_host(Path::new(if on_host.is_empty() { &path } else { &on_host }))?;
    }
    let mode = number(&entry["fileMode"]).or(node.file_mode());
    node.set_path(path.into()).set_file_mode(mode);
    node.set_uid(number(&entry["uid"])).set_gid(number(&entry["gid"]));
    Ok((node, access))
}

fn hook(entry: &Value) -> Result<Hook> {
    let moment = text(&entry["hookName"]);
    if moment != "createContainer" {
        return Err(EngineError::unsupported(
            format!("CDI hook `{moment}`"),
            "only createContainer hooks are run",
        ));
    }
    let mut hook = Hook::default();
    hook.set_path(text(&entry["path"]).into()).set_timeout(entry["timeout"].as_i64());
    hook.set_args(Some(texts(&entry["args"]))).set_env(Some(texts(&entry["env"])));
    Ok(hook)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn texts(list: &Value) -> Vec<String> {
    items(list).map(text).collect()
}

/// Also reads an octal `0660`.
fn number(value: &Value) -> Option<u32> {
    let text = text(value);
    u32::from_str_radix(text.trim_start_matches("0o"), if text.starts_with('0') { 8 } else { 10 })
        .ok()
}
