//! Reads the options of the frontend `dockerfile.v0`. Most become parameters of `POST /build`, so both APIs check them
//! in the same way.

use super::job::Order;
use super::llb::{self, Definition};
use crate::convert::build_in;
use crate::request::Params;
use serde_json::{Value, json};
use shoal_build::{BuildOptions, CacheExport, ContextSource, NamedContext};
use shoal_image::LAYOUT_SCHEME;
use shoal_transport::grpc::{Result, Status};
use shoal_transport::protobuf::Attributes;
use std::collections::BTreeMap;

/// Options that are parameters under another name.
const RENAMED: [(&str, &str); 3] =
    [("filename", "dockerfile"), ("force-network-mode", "networkmode"), ("shm-size", "shmsize")];
const SAME: [&str; 9] = [
    "target",
    "platform",
    "memory",
    "memswap",
    "cpushares",
    "cpuperiod",
    "cpuquota",
    "cpusetcpus",
    "cpusetmems",
];
/// BuildKit's own options that this builder has nothing for.
const REFUSED: [&str; 3] = ["contextsubdir", "contextkey", "hostname"];
/// buildx sends this unless its user says otherwise. A value set by the user starts with `type=`.
const UNASKED_PROVENANCE: &str = "mode=min,inline-only=true";

/// The contexts that come as definitions, by their names.
pub(crate) type Inputs = BTreeMap<String, NamedContext>;

pub(crate) fn check_name(frontend: &str, attributes: &Attributes) -> Result<()> {
    let source = attributes.get("source").map_or(frontend, String::as_str);
    match frontend {
        "dockerfile.v0" => Ok(()),
        "gateway.v0" if source.contains("docker/dockerfile") => Ok(()),
        _ => Err(Status::unsupported(format!(
            "the frontend `{source}` is not built in; {}",
            llb::refusal()
        ))),
    }
}

pub(crate) fn read(
    attributes: &Attributes,
    order: &Order,
    inputs: &Inputs,
) -> Result<(ContextSource, BuildOptions)> {
    let get = |key: &str| attributes.get(key).map(String::as_str);
    if let Some(key) =
        attributes.keys().find(|key| REFUSED.iter().any(|start| key.starts_with(start)))
    {
        return Err(Status::unsupported(format!("the build option `{key}` is not supported")));
    }
    let mut options = build_in::options(&params(attributes, order)?, &http::HeaderMap::new())?;
    if let Some(value) = get("multi-platform") {
        options.args.insert("BUILDKIT_MULTI_PLATFORM".to_owned(), value.to_owned());
    }
    for (kind, attributes) in &order.cache_exports {
        options.cache_to.extend(CacheExport::new(kind, attributes).map_err(Status::unsupported)?);
    }
    let source = match (get("context"), inputs.get("context")) {
        (Some(url), _) => ContextSource::Remote(url.to_owned()),
        (None, Some(NamedContext::Remote(url))) => ContextSource::Remote(url.clone()),
        (None, Some(_)) => return Err(llb::refusal()),
        (None, None) => ContextSource::Directory("context".to_owned()),
    };
    let is_local = matches!(source, ContextSource::Directory(_));
    options.dockerfile_directory =
        get("dockerfilekey").or(is_local.then_some("dockerfile")).map(str::to_owned);
    for (name, place) in prefixed(attributes, "context:") {
        let context = match place.strip_prefix("input:") {
            Some(input) => inputs.get(input).cloned().ok_or_else(llb::refusal)?,
            None => build_in::named_context(name, place)?,
        };
        options.contexts.insert(name.to_owned(), context);
    }
    Ok((source, options))
}

/// A definition of remote files, as a context.
pub(crate) fn remote_input(definition: Definition) -> Result<NamedContext> {
    match definition {
        Definition::Remote(url) => Ok(NamedContext::Remote(url)),
        Definition::Download(..) | Definition::Result(_) => Err(llb::refusal()),
    }
}

fn params(attributes: &Attributes, order: &Order) -> Result<Params> {
    let get = |key: &str| attributes.get(key).map(String::as_str);
    let object = |start| prefixed(attributes, start).collect::<Value>().to_string();
    let mut cache_from: Vec<_> = list(get("cache-from")).map(str::to_owned).collect();
    for (kind, attributes) in &order.cache_imports {
        let name = match (kind.as_str(), ["ref", "src", "digest"].map(|key| attributes.get(key))) {
            // It names no image, so there is nothing to read. BuildKit builds all the same.
            ("inline", [None, None, None]) => continue,
            ("registry", [Some(name), ..]) => name.clone(),
            ("local", [_, Some(dir), Some(top)]) => format!("{LAYOUT_SCHEME}local:{dir}@{top}"),
            _ => {
                return Err(Status::unsupported(format!(
                    "the cache type `{kind}` is not supported: use registry with `ref`, or local with `src`"
                )));
            }
        };
        if !cache_from.contains(&name) {
            cache_from.push(name);
        }
    }
    let mut pairs = vec![
        ("version", "2".to_owned()),
        ("buildargs", object("build-arg:")),
        ("labels", object("label:")),
        ("cachefrom", json!(cache_from).to_string()),
        ("nocache", (get("no-cache") == Some("")).to_string()),
        ("pull", (get("image-resolve-mode") == Some("pull")).to_string()),
        ("ulimits", list(get("ulimit")).map(ulimit).collect::<Result<Value>>()?.to_string()),
    ];
    let keys = SAME
        .map(|key| (key, key))
        .into_iter()
        .chain(RENAMED)
        .chain([("cgroup-parent", "cgroupparent")]);
    pairs.extend(keys.filter_map(|(key, name)| Some((name, get(key)?.to_owned()))));
    pairs.extend(list(get("add-hosts")).map(|host| ("extrahosts", host.replacen('=', ":", 1))));
    pairs.extend(list(get("no-cache")).map(|stage| ("nocachefilter", stage.to_owned())));
    pairs.extend(order.entitlements.iter().map(|name| ("allow", name.clone())));
    let asked = prefixed(attributes, "attest:").filter(|(_, text)| *text != UNASKED_PROVENANCE);
    pairs.extend(asked.map(|(kind, text)| ("attest", format!("type={kind},{text}"))));
    Ok(Params::of(pairs))
}

fn ulimit(text: &str) -> Result<Value> {
    let read = || {
        let (name, limits) = text.split_once('=')?;
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some(
            json!({ "Name": name, "Soft": soft.parse::<i64>().ok()?, "Hard": hard.parse::<i64>().ok()? }),
        )
    };
    read().ok_or_else(|| {
        Status::invalid(format!("invalid ulimit `{text}`: expected NAME=SOFT[:HARD]"))
    })
}

fn list(text: Option<&str>) -> impl Iterator<Item = &str> {
    text.unwrap_or_default().split(',').filter(|item| !item.is_empty())
}

fn prefixed<'a>(
    attributes: &'a Attributes,
    start: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    attributes
        .iter()
        .filter_map(move |(key, value)| Some((key.strip_prefix(start)?, value.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inline_cache_that_names_no_image_is_left_out() {
        let sources = |kind: &str| {
            let cache_imports = vec![(kind.to_owned(), Attributes::new())];
            let order = Order { cache_imports, ..Order::default() };
            read(&Attributes::new(), &order, &Inputs::new()).map(|(_, options)| options.cache_from)
        };
        assert!(sources("inline").unwrap().is_empty());
        assert!(sources("registry").is_err());
    }
}
