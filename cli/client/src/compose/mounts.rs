//! Volumes, secrets and configs, and how a service mounts them.

use super::fields::{Fields, Section, each};
use super::networks::identity;
use super::node::{Files, Node, unreadable};
use super::read;
use super::stack::Namespace;
use crate::error::Result;
use crate::json::text;
use serde_json::{Value, json};
use shoal_model::mount::is_tmpfs_flag;
use shoal_model::secret::SecretKind;
use std::collections::BTreeMap;
use std::path::PathBuf;

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// The name of each volume in the cluster, and its `VolumeOptions`.
pub(super) type Volumes<'a> = Section<'a, (String, Value)>;

pub(super) fn volume(key: &str, node: &Node, stack: Namespace<'_>) -> Result<(String, Value)> {
    fn driver(node: &Node) -> Result<Value> {
        let why = "there are no plugins, and `local` would hold other data: use `local`, with \
                   `driver_opts` for NFS or CIFS";
        read::word(node, &["local"]).map_err(|_| node.error(why))
    }
    let mut fields = Fields::of(node)?;
    let (name, is_external) = identity(&mut fields, key, stack)?;
    if is_external {
        fields.read("driver", driver);
        fields.disregard("driver_opts labels", "the volume is external");
        fields.done();
        return Ok((name, json!({})));
    }
    let labels = stack.labelled(fields.read("labels", read::pairs));
    let driver =
        fields.rest(&[("driver", "Name", driver), ("driver_opts", "Options", read::pairs)]);
    Ok((name, json!({ "Labels": labels, "DriverConfig": driver })))
}

/// The `Mounts` of a service.
pub(super) fn mounts(service: &mut Fields<'_>, volumes: &Volumes<'_>, files: &Files<'_>) -> Value {
    let mut all = each(service.items("volumes"), |node| Ok((node, mount(node, volumes, files)?)));
    all.extend(each(service.items("tmpfs"), |node| Ok((node, tmpfs(node)?))));
    let socket = service.with("use_api_socket", |node| {
        if read::flag(node)? != true {
            return Ok(None);
        }
        node.warn("the task gets the socket of its node, but not your credentials for registries");
        let bind = [("type", "bind"), ("source", DOCKER_SOCKET), ("target", DOCKER_SOCKET)];
        Ok(Some((node, mount(&node.with_texts(&bind), volumes, files)?)))
    });
    all.extend(socket.flatten());
    last_of_each_target(all, |mount| text(&mount["Target"]).into()).into()
}

/// As in Compose, a later item replaces one with the same target.
fn last_of_each_target<T>(all: Vec<(&Node, T)>, target: impl Fn(&T) -> PathBuf) -> Vec<T> {
    let last: BTreeMap<_, _> = all.iter().enumerate().map(|(at, it)| (target(&it.1), at)).collect();
    let stays = |(at, (node, item)): (usize, (&Node, T))| {
        let target = target(&item);
        if last.get(&target) != Some(&at) {
            node.warn(format!(
                "a later item for the target `{}` replaces this one",
                target.display()
            ));
            return None;
        }
        Some(item)
    };
    all.into_iter().enumerate().filter_map(stays).collect()
}

fn mount(node: &Node, volumes: &Volumes<'_>, files: &Files<'_>) -> Result<Value> {
    let mut fields = Fields::of(node)?;
    let mut mount = fields.object(&[
        ("read_only", "ReadOnly", read::flag),
        ("consistency", "Consistency", read::text),
    ]);
    let kind = fields.required("type", node)?;
    let kind = read::word(kind, &["volume", "bind", "tmpfs", "image"])?;
    mount["Type"] = kind.as_str().unwrap_or("volume").into();
    mount["Target"] = target(fields.required("target", node)?)?;
    match text(&kind) {
        "bind" => {
            mount["Source"] = read::text(fields.required("source", node)?)?;
            mount["BindOptions"] = bind_options(fields.part("bind"));
        }
        "image" => {
            mount["Source"] = read::text(fields.required("source", node)?)?;
            mount["ImageOptions"] =
                fields.part("image").rest(&[("subpath", "Subpath", read::text)]);
        }
        "tmpfs" => {
            mount["TmpfsOptions"] = fields
                .part("tmpfs")
                .rest(&[("size", "SizeBytes", read::bytes), ("mode", "Mode", read::mode)]);
        }
        _ => {
            let mut options = json!({});
            if let Some(key) = fields.text("source").filter(|key| !key.is_empty()) {
                let (name, own) = volumes.find(key, node)?;
                files.spend(own.to_string().len()).map_err(|err| node.error(err))?;
                (mount["Source"], options) = (json!(name), own.clone());
            }
            let mut volume = fields.part("volume");
            options["NoCopy"] = volume.read("nocopy", read::flag);
            options["Subpath"] = volume.read("subpath", read::text);
            for (key, value) in crate::json::fields(&volume.read("labels", read::pairs)) {
                options["Labels"][key] = value.clone();
            }
            volume.done();
            mount["VolumeOptions"] = options;
        }
    }
    for other in ["source", "bind", "volume", "tmpfs", "image"] {
        let kind = text(&mount["Type"]);
        let why = format!("a mount of type `{kind}` ignores `{other}` and its options");
        fields.take(other).inspect(|node| node.warn(why));
    }
    fields.done();
    Ok(mount)
}

fn bind_options(mut bind: Fields<'_>) -> Value {
    bind.take("selinux").inspect(|node| node.warn("the label for SELinux has no effect"));
    let words = |node: &Node| read::word(node, &["enabled", "disabled", "writable", "readonly"]);
    let switch = match text(&bind.read("recursive", words)) {
        "disabled" => Some("NonRecursive"),
        "writable" => Some("ReadOnlyNonRecursive"),
        "readonly" => Some("ReadOnlyForceRecursive"),
        _ => None,
    };
    let mut options = bind.rest(&[
        ("propagation", "Propagation", read::text),
        ("create_host_path", "CreateMountpoint", read::flag),
    ]);
    if let Some(switch) = switch {
        options[switch] = true.into();
    }
    options
}

fn target(node: &Node) -> Result<Value> {
    match node.text()? {
        path if path.starts_with('/') => Ok(path.into()),
        _ => Err(read::expected(node, "an absolute path in the container")),
    }
}

/// `PATH[:OPTION,…]`
fn tmpfs(node: &Node) -> Result<Value> {
    let (path, options) = node.text()?.split_once(':').unwrap_or((node.text()?, ""));
    let mut mount = json!({ "Type": "tmpfs", "Target": target(&node.with_text(path))? });
    let mut flags = Vec::new();
    for option in options.split_terminator(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            // Every tmpfs has these.
            ("rw" | "noexec" | "nosuid" | "nodev" | "defaults", "") => {}
            ("ro", "") => mount["ReadOnly"] = true.into(),
            ("size", size) if !size.ends_with('%') => {
                mount["TmpfsOptions"]["SizeBytes"] = read::bytes(&node.with_text(size))?
            }
            ("mode", mode) => mount["TmpfsOptions"]["Mode"] = read::mode(&node.with_text(mode))?,
            _ if is_tmpfs_flag(option) => flags.push(Vec::from_iter(option.splitn(2, '='))),
            _ => node.warn(format!("the option `{option}` is not supported, and has no effect")),
        }
    }
    mount["TmpfsOptions"]["Options"] = flags.into();
    Ok(mount)
}

/// A secret or config as the file declares it. Its data is read only if it is needed.
pub(super) struct Declared<'a> {
    pub(super) name: String,
    pub(super) node: &'a Node,
    /// Without `Data`. None for an external one.
    pub(super) spec: Option<Value>,
}

impl<'a> Declared<'a> {
    pub(super) fn of(key: &str, node: &'a Node, stack: Namespace<'_>) -> Result<Self> {
        let mut fields = Fields::of(node)?;
        let (name, is_external) = identity(&mut fields, key, stack)?;
        if is_external {
            let keys = "file environment content labels template_driver driver driver_opts";
            fields.disregard(keys, "it is external");
            fields.done();
            return Ok(Self { name, node, spec: None });
        }
        if let Some(driver) = fields.take("driver") {
            return Err(
                driver.error("there are no plugins: use `file`, `environment` or `external`")
            );
        }
        fields.disregard("driver_opts", "there is no driver");
        let sources = ["file", "environment", "content"].map(|key| fields.take(key));
        let mut spec = fields.rest(&[
            ("labels", "Labels", read::pairs),
            ("template_driver", "Templating", |node| {
                Ok(json!({ "Name": read::word(node, &["golang"])? }))
            }),
        ]);
        sources.iter().flatten().try_for_each(|source| source.text().map(drop))?;
        if sources.iter().flatten().count() != 1 {
            return Err(
                node.error("expected one of `file`, `environment`, `content` and `external`")
            );
        }
        spec["Labels"] = stack.labelled(spec["Labels"].take());
        spec["Name"] = json!(name);
        Ok(Self { name, node, spec: Some(spec) })
    }

    pub(super) fn data(&self, files: &Files<'_>) -> Result<Vec<u8>> {
        if let Some(file) = self.node.get("file") {
            let path = file.path()?;
            return files.bytes(&path).map_err(|err| unreadable(Some(file), &path, err));
        }
        let text = match self.node.get("environment") {
            Some(variable) => {
                let name = variable.text()?;
                let unset = || variable.error(format!("the variable {name} is not set"));
                variable.source.variables.get(name).ok_or_else(unset)?
            }
            None => self
                .node
                .text_at("content")
                .ok_or_else(|| self.node.error("an external one can't be read"))?,
        };
        files.spend(text.len()).map_err(|err| self.node.error(err))?;
        Ok(text.into())
    }
}

/// The `Secrets` or `Configs` of a service, in Docker's order, and without their ids.
pub(super) fn references(
    service: &mut Fields<'_>,
    kind: SecretKind,
    known: &Section<'_, Declared<'_>>,
) -> Value {
    let key = if kind == SecretKind::Secret { "secrets" } else { "configs" };
    let all = each(service.items(key), |node| {
        let mut fields = Fields::of(node)?;
        let key = fields.required("source", node)?.text()?;
        let owner = |node: &Node| match node.text()? {
            "" => Ok(Value::Null),
            _ => Ok(read::count(node)?.to_string().into()),
        };
        let given = fields.rest(&[
            ("target", "Name", |node| Ok(Some(node.text()?).filter(|it| !it.is_empty()).into())),
            ("uid", "UID", owner),
            ("gid", "GID", owner),
            ("mode", "Mode", read::mode),
        ]);
        let mut file = json!({ "Name": key, "UID": "0", "GID": "0", "Mode": 0o444 });
        crate::json::fields(&given).for_each(|(key, value)| file[key] = value.clone());
        Ok((node, (&known.find(key, node)?.name, file)))
    });
    let mut all = last_of_each_target(all, |(_, file)| kind.path_of(text(&file["Name"])).into());
    all.sort_by_key(|(name, _)| *name);
    let field = format!("{}Name", kind.field());
    all.into_iter().map(|(name, file)| json!({ field.as_str(): name, "File": file })).collect()
}
