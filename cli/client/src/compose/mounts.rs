//! Volumes, secrets and configs, and how a service mounts them.

use super::fields::Fields;
use super::networks::identity;
use super::node::{Files, Node, unreadable};
use super::read;
use super::stack::Namespace;
use crate::error::Result;
use crate::json::text;
use serde_json::{Value, json};
use shoal_model::secret::SecretKind;
use std::collections::BTreeMap;

/// The name of a volume in the cluster, and its `VolumeOptions`.
pub(super) fn volume(key: &str, node: &Node, stack: Namespace<'_>) -> Result<(String, Value)> {
    let mut fields = Fields::of(node)?;
    let (name, is_external) = identity(&mut fields, key, stack)?;
    if is_external {
        return fields.done().map(|()| (name, json!({})));
    }
    let labels = stack.labelled(fields.read("labels", read::pairs)?);
    let driver = fields.rest(&[
        ("driver", "Name", |node| read::word(node, &["local"])),
        ("driver_opts", "Options", read::pairs),
    ])?;
    Ok((name, json!({ "Labels": labels, "DriverConfig": driver })))
}

/// The `Mounts` of a service.
pub(super) fn mounts(
    service: &mut Fields<'_>,
    volumes: &BTreeMap<&str, (String, Value)>,
    files: &Files<'_>,
) -> Result<Value> {
    let named = service.items("volumes")?.iter().map(|node| mount(node, volumes, files));
    named.chain(service.items("tmpfs")?.iter().map(tmpfs)).collect()
}

fn mount(
    node: &Node,
    volumes: &BTreeMap<&str, (String, Value)>,
    files: &Files<'_>,
) -> Result<Value> {
    let mut fields = Fields::of(node)?;
    let mut mount = fields.object(&[
        ("read_only", "ReadOnly", read::flag),
        ("consistency", "Consistency", read::text),
    ])?;
    mount["Type"] =
        read::word(fields.required("type", node)?, &["volume", "bind", "tmpfs", "image"])?;
    mount["Target"] = target(fields.required("target", node)?)?;
    match text(&mount["Type"]) {
        "bind" => {
            mount["Source"] = read::text(fields.required("source", node)?)?;
            let mut bind = fields.part("bind")?;
            if let Some(create) = bind.take("create_host_path")
                && read::flag(create)? == true
            {
                return Err(create.error("not supported: create the path on the nodes first"));
            }
            mount["BindOptions"] = bind.rest(&[("propagation", "Propagation", read::text)])?;
        }
        "image" => {
            mount["Source"] = read::text(fields.required("source", node)?)?;
            mount["ImageOptions"] =
                fields.part("image")?.rest(&[("subpath", "Subpath", read::text)])?;
        }
        "tmpfs" => {
            mount["TmpfsOptions"] = fields
                .part("tmpfs")?
                .rest(&[("size", "SizeBytes", read::bytes), ("mode", "Mode", read::mode)])?;
        }
        _ => {
            let mut options = json!({});
            if let Some(key) = fields.text("source")? {
                let unknown = || node.error(format!("no volume `{key}` under `volumes`"));
                let (name, own) = volumes.get(key).ok_or_else(unknown)?;
                files.spend(own.to_string().len()).map_err(|err| node.error(err))?;
                (mount["Source"], options) = (json!(name), own.clone());
            }
            let mut volume = fields.part("volume")?;
            options["NoCopy"] = volume.read("nocopy", read::flag)?;
            options["Subpath"] = volume.read("subpath", read::text)?;
            for (key, value) in crate::json::fields(&volume.read("labels", read::pairs)?) {
                options["Labels"][key] = value.clone();
            }
            volume.done()?;
            mount["VolumeOptions"] = options;
        }
    }
    fields.done().map(|()| mount)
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
    for option in options.split_terminator(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            // Every tmpfs has these.
            ("rw" | "noexec" | "nosuid" | "nodev", "") => {}
            ("ro", "") => mount["ReadOnly"] = true.into(),
            ("size", size) => {
                mount["TmpfsOptions"]["SizeBytes"] = read::bytes(&node.with_text(size))?
            }
            ("mode", mode) => mount["TmpfsOptions"]["Mode"] = read::mode(&node.with_text(mode))?,
            _ => return Err(node.error(format!("the option `{option}` is not supported"))),
        }
    }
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
            return fields.done().map(|()| Self { name, node, spec: None });
        }
        let sources = [fields.text("file")?, fields.text("environment")?, fields.text("content")?];
        let mut spec = fields.rest(&[
            ("labels", "Labels", read::pairs),
            ("template_driver", "Templating", |node| {
                Ok(json!({ "Name": read::word(node, &["golang"])? }))
            }),
        ])?;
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
    known: &BTreeMap<&str, Declared<'_>>,
) -> Result<Value> {
    let mut all = Vec::new();
    for node in service.items(&format!("{kind}s"))? {
        let mut fields = Fields::of(node)?;
        let key = fields.required("source", node)?.text()?;
        let declared = known.get(key);
        let declared =
            declared.ok_or_else(|| node.error(format!("no {kind} `{key}` under `{kind}s`")))?;
        let owner = |node: &Node| Ok(read::count(node)?.to_string().into());
        let given = fields.rest(&[
            ("target", "Name", read::text),
            ("uid", "UID", owner),
            ("gid", "GID", owner),
            ("mode", "Mode", read::mode),
        ])?;
        let mut file = json!({ "Name": key, "UID": "0", "GID": "0", "Mode": 0o444 });
        crate::json::fields(&given).for_each(|(key, value)| file[key] = value.clone());
        all.push((&declared.name, file));
    }
    all.sort_by_key(|(name, _)| *name);
    let field = format!("{}Name", kind.field());
    Ok(all.into_iter().map(|(name, file)| json!({ field.as_str(): name, "File": file })).collect())
}
