//! The key `build` of a service, as arguments of `shoal build`.

use super::fields::{Fields, Read, Section, each};
use super::mounts::Declared;
use super::node::{Files, Node, joined};
use super::stack::Build;
use super::{container, read};
use crate::error::Result;
use crate::json::{fields, items, shown, text};
use serde_json::Value;

/// Each key and its flag. A list or a mapping repeats the flag.
const FLAGS: &[(&str, &str, Read)] = &[
    ("args", "build-arg", arguments),
    ("labels", "label", read::pairs),
    ("target", "target", read::text),
    ("tags", "tag", read::texts),
    ("network", "network", read::text),
    ("extra_hosts", "add-host", read::texts),
    ("shm_size", "shm-size", read::bytes),
    ("cache_from", "cache-from", read::texts),
    ("cache_to", "cache-to", read::texts),
    ("no_cache", "no-cache", read::flag),
    ("no_cache_filter", "no-cache-filter", |node| read::text(node).or_else(|_| read::texts(node))),
    ("pull", "pull", read::flag),
    ("additional_contexts", "build-context", contexts),
    ("ssh", "ssh", agents),
    ("ulimits", "ulimit", ulimits),
    ("platforms", "platform", read::texts),
    ("entitlements", "allow", |node| {
        read::list(node, |it| read::word(it, &["security.insecure", "network.host"]))
    }),
    ("provenance", "provenance", read::text),
    ("sbom", "sbom", read::text),
];

/// Without `files`, secrets stay empty.
pub(super) fn build(
    node: &Node,
    image: &str,
    secrets: &Section<'_, Declared<'_>>,
    files: Option<&Files<'_>>,
) -> Result<Build> {
    let mut keys = Fields::of(node)?;
    let mut words = vec![format!("--tag={image}")];
    for (flag, value) in fields(&keys.object(FLAGS)) {
        match value {
            Value::Bool(on) => words.extend(on.then(|| format!("--{flag}"))),
            Value::Array(all) => {
                words.extend(all.iter().map(|it| format!("--{flag}={}", text(it))))
            }
            Value::Object(all) => {
                words.extend(all.iter().map(|(key, it)| format!("--{flag}={key}={}", text(it))));
            }
            one => words.push(format!("--{flag}={}", shown(one))),
        }
    }
    let context =
        keys.text("context").map_or_else(|| node.source.dir.display().to_string(), str::to_owned);
    let (file, inline) = (keys.text("dockerfile"), keys.take("dockerfile_inline"));
    if let Some(inline) = inline.filter(|_| file.is_some() || !context.starts_with('/')) {
        inline.refuse("it can't be combined with `dockerfile`, or with a remote context");
    }
    words.extend(file.map(|file| match context.starts_with('/') {
        true => format!("--file={}", joined(context.as_ref(), file.as_ref()).display()),
        false => format!("--file={file}"),
    }));
    words.push(context);
    let given = each(keys.items("secrets"), |node| {
        let mut keys = Fields::of(node)?;
        let source = keys.required("source", node)?.text()?;
        let id = keys.text("target").unwrap_or(source).to_owned();
        keys.disregard("uid gid mode", "the Dockerfile's `--mount` sets it");
        keys.done();
        let secret = secrets.find(source, node)?;
        Ok((id, files.map(|files| secret.data(files)).transpose()?.unwrap_or_default()))
    });
    keys.disregard("isolation", "it only applies to Windows");
    keys.disregard("privileged", "use `entitlements: [security.insecure]`");
    keys.done();
    let dockerfile = inline.map(Node::text).transpose()?.map(str::to_owned);
    Ok(Build { words, dockerfile, secrets: given })
}

/// One without a value keeps the Dockerfile's default.
fn arguments(node: &Node) -> Result<Value> {
    let given = node.entries()?.into_iter().filter(|(_, value)| !value.is_null());
    given.map(|(name, value)| Ok(format!("{name}={}", value.text()?))).collect()
}

fn contexts(node: &Node) -> Result<Value> {
    match node
        .children()
        .into_iter()
        .find(|it| it.as_text().is_some_and(|it| it.starts_with("service:")))
    {
        Some(other) => {
            Err(other
                .error("`service:` is not supported: use docker-image://NAME, and `depends_on`"))
        }
        None => read::pairs(node),
    }
}

fn agents(node: &Node) -> Result<Value> {
    let agent = |(id, socket): (&str, &Node)| match socket.is_null() {
        true => Ok(id.to_owned()),
        false => Ok(format!("{id}={}", socket.path()?.display())),
    };
    node.entries()?.into_iter().map(agent).collect()
}

fn ulimits(node: &Node) -> Result<Value> {
    let flag = |it: &Value| format!("{}={}:{}", text(&it["Name"]), it["Soft"], it["Hard"]);
    Ok(items(&container::ulimits(node)?).iter().map(flag).collect())
}
