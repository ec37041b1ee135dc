//! Expands the short syntax of a file, and makes its paths absolute, so that files can be merged.
//!
//! A value of the wrong shape is left unchanged, and the conversion reports it.

use crate::error::Result;
use crate::fields::each;
use crate::host_paths;
use crate::node::{Body, Entries, Node, PathStart};
use crate::path_names;
use crate::report::suggestion;
use shoal_model::storage::host_path::is_of_system;
use std::path::Path;

type Rewrite = fn(&mut Node) -> Result<()>;

/// The rewrites, each with the key path at which it applies. They run in this order. `*` matches
/// every item or value.
const REWRITES: &[(&str, Rewrite)] = &[
    ("services.*.environment", pairs),
    ("services.*.x-secret-env", pairs),
    ("services.*.labels", pairs),
    ("services.*.sysctls", pairs),
    ("services.*.deploy.labels", pairs),
    ("services.*.networks", pairs),
    ("services.*.depends_on", pairs),
    ("services.*.extra_hosts", hosts),
    ("services.*.dns", list),
    ("services.*.dns_search", list),
    ("services.*.tmpfs", list),
    ("services.*.env_file", list),
    ("services.*.env_file.*", |node| under(node, "path")),
    ("services.*.label_file", list),
    ("services.*.label_file.*", |node| under(node, "path")),
    ("services.*.extends", |node| under(node, "service")),
    ("services.*.secrets.*", |node| under(node, "source")),
    ("services.*.configs.*", |node| under(node, "source")),
    ("services.*.volumes.*", volume),
    ("services.*.volumes.*.volume.labels", pairs),
    ("services.*.security_opt.*", seccomp_profile),
    ("services.*.build", |node| under(node, "context")),
    ("services.*.build.context", context),
    ("services.*.build.args", pairs),
    ("services.*.build.labels", pairs),
    ("services.*.build.ssh", pairs),
    ("services.*.build.additional_contexts", pairs),
    ("services.*.build.additional_contexts.*", context),
    ("services.*.build.extra_hosts", hosts),
    ("services.*.build.secrets.*", |node| under(node, "source")),
    ("networks.*.labels", pairs),
    ("volumes.*.labels", pairs),
    ("secrets.*.labels", pairs),
    ("configs.*.labels", pairs),
    ("secrets.*.file", absolute),
    ("configs.*.file", absolute),
    ("include.*", |node| under(node, "path")),
    ("include.*.path", list),
    ("include.*.env_file", list),
];

pub(crate) fn expand(document: &mut Node) {
    REWRITES.iter().for_each(|(path, rewrite)| visit(document, path, rewrite));
}

/// Rewrites the paths of builds, secrets and configs to portable names, which are the same in every
/// checkout of the project at `dir`.
pub(crate) fn make_portable(root: &mut Node, dir: &Path) {
    let rename = |node: &mut Node| -> Result<()> {
        if let Some(name) = path_names::of_source(node, dir) {
            node.body = Body::Text(name);
        }
        Ok(())
    };
    let builds = ["services.*.build.context", "services.*.build.additional_contexts.*"];
    for path in builds.into_iter().chain(["secrets.*.file", "configs.*.file"]) {
        visit(root, path, &rename);
    }
}

fn visit(node: &mut Node, path: &str, rewrite: &dyn Fn(&mut Node) -> Result<()>) {
    match path.split_once('.').unwrap_or((path, "")) {
        ("", _) => node.change(rewrite),
        ("*", rest) => node.children_mut().into_iter().for_each(|it| visit(it, rest, rewrite)),
        (key, rest) => node.get_mut(key).into_iter().for_each(|it| visit(it, rest, rewrite)),
    }
}

/// Converts a list `[KEY=VALUE, KEY]` to a mapping.
fn pairs(node: &mut Node) -> Result<()> {
    let Body::List(items) = &node.body else { return Ok(()) };
    let mut entries = Entries::new();
    for (item, text) in each(items, |item| Ok((item, item.text()?))) {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, item.with_text(value)),
            None => (text, item.with(Body::Null)),
        };
        if key.is_empty() {
            item.disregard("the item has no name");
            continue;
        }
        entries.insert(key.to_owned(), Node { key: key.into(), ..value });
    }
    node.body = Body::Map(entries);
    Ok(())
}

/// Converts `{HOST: IP}` and `{HOST: [IP]}` to the list `[HOST=IP]`, because the order of the lines
/// matters.
fn hosts(node: &mut Node) -> Result<()> {
    let Body::Map(entries) = &mut node.body else { return Ok(()) };
    let mut lines = Vec::new();
    for (host, addresses) in entries {
        // Check the length of the host name first, because it is copied into one line for each
        // address.
        addresses.with_text(host).name()?;
        list(addresses)?;
        for address in addresses.items()? {
            lines.push(address.with_text(format!("{host}={}", address.text()?)));
        }
    }
    node.body = Body::List(lines);
    Ok(())
}

fn list(node: &mut Node) -> Result<()> {
    if node.as_text().is_some() {
        node.body = Body::List(vec![node.with(node.body.clone())]);
    }
    Ok(())
}

/// A single value becomes a mapping with that value under `key`.
fn under(node: &mut Node, key: &str) -> Result<()> {
    if let Some(text) = node.as_text() {
        let value = Node { path_start: node.path_start, ..node.with_text(text) };
        node.body = Body::Map(Entries::from([(key.to_owned(), value)]));
    }
    Ok(())
}

/// Whether the node's text may contain an uninterpolated variable, and so could have any value.
fn is_open(node: &Node) -> bool {
    !node.source.interpolated && node.as_text().is_some_and(|text| text.contains('$'))
}

fn absolute(node: &mut Node) -> Result<()> {
    if is_open(node) { Ok(()) } else { path_names::resolve(node) }
}

fn context(node: &mut Node) -> Result<()> {
    let is_remote = |text: &str| {
        text.contains("://")
            || ["git@", "github.com/", "service:"].iter().any(|it| text.starts_with(it))
    };
    if node.as_text().is_some_and(is_remote) { Ok(()) } else { absolute(node) }
}

fn seccomp_profile(node: &mut Node) -> Result<()> {
    if let Some(("seccomp", file)) = node.as_text().and_then(|text| text.split_once(['=', ':']))
        && !matches!(file, "unconfined" | "builtin")
        && !is_open(node)
    {
        node.body = Body::Text(format!("seccomp={}", node.path_of(file)?.display()));
    }
    Ok(())
}

/// Expands the short mount syntax `[SOURCE:]TARGET[:OPTION,…]`.
fn volume(node: &mut Node) -> Result<()> {
    if let Some(text) = node.as_text().filter(|_| !is_open(node)) {
        let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] => (None, target, ""),
            [source, target] if !source.is_empty() => (Some(source), target, ""),
            [source, target, options] if !source.is_empty() => (Some(source), target, options),
            _ => return Err(node.error(format!("`{text}`: expected [SOURCE:]TARGET[:OPTIONS]"))),
        };
        let is_path = source.is_some_and(|source| source.starts_with(['.', '/', '~']));
        let kind = if is_path { "bind" } else { "volume" };
        let mut long = node.with_texts(&[("type", kind), ("target", target)]);
        let written = source.map(|it| Node { path_start: node.path_start, ..node.with_text(it) });
        long.entries_mut()?.extend(written.map(|source| ("source".to_owned(), source)));
        let yes = || node.with(Body::Plain("true".to_owned()));
        let may_be_data = node.path_start == PathStart::Root
            && source.is_some_and(|it| it.starts_with('/') && !is_of_system(it));
        if may_be_data && !options.split(',').any(|option| option == "ro") {
            long.entries_mut()?.insert(host_paths::CREATE.to_owned(), yes());
        }
        for option in options.split_terminator(',') {
            let (entries, key, value) = match option {
                "rw" => continue,
                "ro" => (long.entries_mut()?, "read_only", yes()),
                "nocopy" => (long.section("volume")?, "nocopy", yes()),
                "cached" | "delegated" | "consistent" => {
                    (long.entries_mut()?, "consistency", node.with_text(option))
                }
                "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                    (long.section("bind")?, "propagation", node.with_text(option))
                }
                "z" | "Z" => (long.section("bind")?, "selinux", node.with_text(option)),
                // An unknown option is only a warning, because Swarm ignores it too.
                _ => {
                    let hint =
                        suggestion(option, ["ro", "nocopy", "rshared", "rslave", "rprivate"]);
                    node.warn(format!("the option `{option}` is unknown, and has no effect{hint}"));
                    continue;
                }
            };
            entries.insert(key.to_owned(), value);
        }
        node.body = long.body;
    }
    let is_bind = node.text_at("type") == Some("bind");
    node.get_mut("source").filter(|it| is_bind && !is_open(it)).map_or(Ok(()), path_names::resolve)
}
