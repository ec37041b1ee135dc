//! The key `build` of a service.

use crate::error::Result;
use crate::fields::{Fields, Section, each, word};
use crate::mounts::Declared;
use crate::node::{Files, Node, joined};
use crate::stack::Build;
use crate::{container, read};
use shoal_wire::docker::value::Labels;

/// Reads a service's `build` section. If `files` is `None`, the data of the build's secrets is not
/// read.
pub(crate) fn build(
    node: &Node,
    image: &str,
    secrets: &Section<'_, Declared<'_>>,
    files: Option<&Files<'_>>,
) -> Result<Build> {
    let mut keys = Fields::of(node)?;
    let context =
        keys.text("context").map_or_else(|| node.source.dir.display().to_string(), str::to_owned);
    let file = keys.text("dockerfile");
    let inline = keys.take("dockerfile_inline");
    if let Some(inline) = inline.filter(|_| file.is_some() || !context.starts_with('/')) {
        inline.refuse("it can't be combined with `dockerfile`, or with a remote context");
    }
    let file = file.map(|file| {
        if context.starts_with('/') {
            joined(context.as_ref(), file.as_ref()).display().to_string()
        } else {
            file.to_owned()
        }
    });
    let secrets = each(keys.items("secrets"), |node| {
        let mut keys = Fields::of(node)?;
        let source = keys.required("source", node)?.text()?;
        let id = keys.text("target").unwrap_or(source).to_owned();
        keys.disregard("uid gid mode", "set it with `--mount` in the Dockerfile");
        keys.done();
        let secret = secrets.find(source, node)?;
        Ok((id, files.map(|files| secret.data(files)).transpose()?.unwrap_or_default()))
    });
    keys.disregard("isolation", "it only applies to Windows");
    keys.disregard("privileged", "use `entitlements: [security.insecure]`");
    let entitlement = |node| word(node, &["security.insecure", "network.host"]);
    let entitlements = each(keys.items("entitlements"), entitlement).into_iter().flatten();
    let build = Build {
        context,
        file,
        dockerfile: inline.and_then(|node| node.reported(read::text(node))),
        tags: [vec![image.to_owned()], keys.read("tags", read::texts)].concat(),
        target: keys.with("target", read::text),
        args: keys.read("args", arguments),
        labels: keys.read("labels", read::pairs),
        contexts: keys.read("additional_contexts", contexts),
        platforms: keys.read("platforms", read::texts),
        pull: keys.read("pull", read::flag),
        no_cache: keys.read("no_cache", read::flag),
        no_cache_filter: keys.read("no_cache_filter", |node| match node.as_text() {
            Some(stages) => Ok(stages.split(',').map(str::to_owned).collect()),
            None => read::texts(node),
        }),
        cache_from: keys.read("cache_from", read::texts),
        cache_to: keys.read("cache_to", read::texts),
        network: keys.with("network", read::text),
        extra_hosts: keys.read("extra_hosts", read::texts),
        shm_size_bytes: keys.with("shm_size", read::bytes),
        ulimits: keys.read("ulimits", container::ulimits),
        entitlements: entitlements.map(str::to_owned).collect(),
        provenance: keys.with("provenance", read::text),
        sbom: keys.with("sbom", read::text),
        ssh: keys.read("ssh", agents),
        secrets,
    };
    keys.done();
    Ok(build)
}

/// Reads the build arguments. An argument without a value keeps the Dockerfile's default.
fn arguments(node: &Node) -> Result<Labels> {
    let given = node.entries()?.into_iter().filter(|(_, value)| !value.is_null());
    given.map(|(name, value)| Ok((name.to_owned(), read::text(value)?))).collect()
}

fn contexts(node: &Node) -> Result<Labels> {
    match node
        .children()
        .into_iter()
        .find(|child| child.as_text().is_some_and(|text| text.starts_with("service:")))
    {
        Some(other) => {
            Err(other
                .error("`service:` is not supported: use docker-image://NAME, and `depends_on`"))
        }
        None => read::pairs(node),
    }
}

fn agents(node: &Node) -> Result<Vec<String>> {
    let agent = |(id, socket): (&str, &Node)| {
        if socket.is_null() {
            Ok(id.to_owned())
        } else {
            Ok(format!("{id}={}", socket.path()?.display()))
        }
    };
    node.entries()?.into_iter().map(agent).collect()
}
