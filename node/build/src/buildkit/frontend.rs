//! Reads the options of the frontend `dockerfile.v0`.

use super::job::{Attributes, BuildRequest};
use super::llb;
use crate::context::ContextSource;
use crate::options::{Attest, BuildOptions, CacheExport, NamedContext, PLATFORMS_MAX};
use shoal_buildkit::grpc::{Result, Status};
use shoal_engine::{HostConfig, NetworkMode, ResourceLimits};
use shoal_image::LAYOUT_SCHEME;
use shoal_model::spec::{Platform, Ulimit};
use std::collections::BTreeMap;

/// BuildKit-specific options that this builder does not support.
const REFUSED: [&str; 3] = ["contextsubdir", "contextkey", "hostname"];
/// The provenance setting that buildx sends unless the user specifies one. A value set by the user
/// starts with `type=`.
const UNASKED_PROVENANCE: &str = "mode=min,inline-only=true";

/// The named build contexts that the client sends as LLB definitions, keyed by name.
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
    request: &BuildRequest,
    inputs: &Inputs,
) -> Result<(ContextSource, BuildOptions)> {
    let get = |key: &str| attributes.get(key).map(String::as_str);
    if let Some(key) =
        attributes.keys().find(|key| REFUSED.iter().any(|start| key.starts_with(start)))
    {
        return Err(Status::unsupported(format!("the build option `{key}` is not supported")));
    }
    let mut options = options(attributes, request)?;
    if let Some(value) = get("multi-platform") {
        options.args.insert("BUILDKIT_MULTI_PLATFORM".to_owned(), value.to_owned());
    }
    for (kind, attributes) in &request.cache_exports {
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
            None => NamedContext::parse(name, place).map_err(Status::unsupported)?,
        };
        options.contexts.insert(name.to_owned(), context);
    }
    Ok((source, options))
}

fn options(attributes: &Attributes, request: &BuildRequest) -> Result<BuildOptions> {
    let get = |key: &str| attributes.get(key).map(String::as_str);
    let given = |key: &str| get(key).filter(|text| !text.is_empty()).map(str::to_owned);
    let pairs =
        |start| prefixed(attributes, start).map(|(key, value)| (key.to_owned(), value.to_owned()));
    let asked = prefixed(attributes, "attest:").filter(|(_, text)| *text != UNASKED_PROVENANCE);
    let attest: Vec<_> = asked.map(|(kind, text)| format!("type={kind},{text}")).collect();
    let attest = Attest::parse(&attest.iter().map(String::as_str).collect::<Vec<_>>());
    let mut platforms = platforms(get("platform"))?.into_iter();
    let mut options = BuildOptions {
        dockerfile: given("filename"),
        target: given("target"),
        args: pairs("build-arg:").collect(),
        labels: pairs("label:").collect(),
        platform: platforms.next(),
        more_platforms: platforms.collect(),
        attest: attest.map_err(|err| Status::invalid(format!("invalid `attest`: {err}")))?,
        pull: get("image-resolve-mode") == Some("pull"),
        no_cache: get("no-cache") == Some(""),
        no_cache_stages: list(get("no-cache")).map(str::to_owned).collect(),
        cache_from: cache_sources(get("cache-from"), request)?,
        host: host(attributes)?,
        ..BuildOptions::default()
    };
    for name in &request.entitlements {
        match name.as_str() {
            "security.insecure" => options.allow_insecure = true,
            "network.host" => options.allow_host_network = true,
            _ => {
                let way_out = "use security.insecure or network.host";
                return Err(Status::invalid(format!(
                    "invalid `allow`: `{name}` is not supported: {way_out}"
                )));
            }
        }
    }
    Ok(options)
}

fn platforms(text: Option<&str>) -> Result<Vec<Platform>> {
    let mut all = Vec::new();
    for text in list(text) {
        let wrong = |reason: &dyn std::fmt::Display| {
            Status::invalid(format!("invalid platform `{text}`: {reason}"))
        };
        let one: Platform = text.trim().parse().map_err(|err| wrong(&err))?;
        if one.os != "linux" {
            return Err(wrong(&"operating system is not supported; use linux"));
        }
        if !all.contains(&one) {
            all.push(one);
        }
        if all.len() > PLATFORMS_MAX {
            return Err(Status::invalid(format!(
                "invalid `platform`: more than {PLATFORMS_MAX} platforms"
            )));
        }
    }
    Ok(all)
}

fn cache_sources(names: Option<&str>, request: &BuildRequest) -> Result<Vec<String>> {
    let mut cache_from: Vec<_> = list(names).map(str::to_owned).collect();
    for (kind, attributes) in &request.cache_imports {
        let name = match (kind.as_str(), ["ref", "src", "digest"].map(|key| attributes.get(key))) {
            // This entry names no image, so there is nothing to import. BuildKit also ignores it.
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
    Ok(cache_from)
}

/// Parses the network mode and the resource limits for RUN steps. The engine validates the values.
fn host(attributes: &Attributes) -> Result<HostConfig> {
    let text = |key: &str| attributes.get(key).map_or("", String::as_str);
    let number = |key: &str| match text(key) {
        "" => Ok(0),
        text => text.parse::<i64>().map_err(|_| {
            Status::invalid(format!("invalid `{key}`: `{text}` is not a whole number"))
        }),
    };
    Ok(HostConfig {
        network_mode: NetworkMode::parse(text("force-network-mode")),
        extra_hosts: list(Some(text("add-hosts"))).map(|host| host.replacen('=', ":", 1)).collect(),
        shm_size_bytes: number("shm-size")?,
        ulimits: list(Some(text("ulimit"))).map(ulimit).collect::<Result<_>>()?,
        cgroup_parent: text("cgroup-parent").to_owned(),
        resources: ResourceLimits {
            memory_bytes: number("memory")?,
            memory_swap_bytes: number("memswap")?,
            cpu_shares: number("cpushares")?,
            cpu_period: number("cpuperiod")?,
            cpu_quota: number("cpuquota")?,
            cpuset_cpus: text("cpusetcpus").to_owned(),
            cpuset_mems: text("cpusetmems").to_owned(),
            ..ResourceLimits::default()
        },
        ..HostConfig::default()
    })
}

fn ulimit(text: &str) -> Result<Ulimit> {
    let read = || {
        let (name, limits) = text.split_once('=')?;
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some(Ulimit { name: name.to_owned(), soft: soft.parse().ok()?, hard: hard.parse().ok()? })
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
            let request = BuildRequest { cache_imports, ..BuildRequest::default() };
            read(&Attributes::new(), &request, &Inputs::new())
                .map(|(_, options)| options.cache_from)
        };
        assert!(sources("inline").unwrap().is_empty());
        assert!(sources("registry").is_err());
    }
}
