//! Reads the options of `POST /build`.

use super::host_in::host_config;
use super::image_in::target_platform;
use crate::body::{BodyPath, Dialect};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use shoal_build::{Attest, BuildOptions, CacheExport, KeepContainers, NamedContext, PLATFORMS_MAX};
use shoal_engine::HostConfig;
use shoal_image::RegistryAuth;
use shoal_model::image::reference::registry_of_server;
use shoal_model::spec::Platform;
use shoal_wire::docker::host as wire;
use shoal_wire::docker::value::Labels;
use shoal_wire::go;
use std::collections::BTreeMap;

pub(crate) fn options(params: &Params, headers: &HeaderMap) -> ApiResult<BuildOptions> {
    let args: BTreeMap<String, Option<String>> = json_param(params, "buildargs")?;
    let names = params.all("t").into_iter().filter(|name| !name.is_empty());
    let allowed = params.all("allow");
    if let Some(other) =
        allowed.iter().find(|name| !["security.insecure", "network.host"].contains(name))
    {
        return Err(ApiError::field(
            "allow",
            format!("`{other}` is not supported: use security.insecure or network.host"),
        ));
    }
    let contexts = json_param::<Labels>(params, "contexts")?.into_iter();
    let contexts = contexts.map(|(name, place)| {
        NamedContext::parse(&name, &place)
            .map_err(ApiError::not_implemented)
            .map(|context| (name, context))
    });
    let mut platforms = platforms(params)?.into_iter();
    Ok(BuildOptions {
        contexts: contexts.collect::<ApiResult<_>>()?,
        dockerfile: params.get("dockerfile").map(str::to_owned),
        target: params.get("target").map(str::to_owned),
        is_classic: !params.flag("skipunused")
            && params.get("version") != Some("2")
            && platforms.len() < 2,
        names: names.map(shoal_engine::new_tag).collect::<Result<_, _>>()?,
        measured_as: params
            .get("measuredas")
            .filter(|name| !name.is_empty())
            .map(shoal_engine::new_tag)
            .transpose()?,
        // `--build-arg NAME` has no value if the client has no such environment variable. The
        // default then applies.
        args: args.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        labels: json_param(params, "labels")?,
        platform: platforms.next(),
        more_platforms: platforms.collect(),
        attest: Attest::parse(&params.all("attest"))
            .map_err(|err| ApiError::field("attest", err))?,
        pull: params.flag("pull"),
        no_cache: params.flag("nocache"),
        no_cache_stages: params.all("nocachefilter").into_iter().map(str::to_owned).collect(),
        allow_insecure: allowed.contains(&"security.insecure"),
        allow_host_network: allowed.contains(&"network.host"),
        cache_to: params
            .all("cacheto")
            .into_iter()
            .filter_map(|text| cache_export(text).transpose())
            .collect::<ApiResult<_>>()?,
        cache_from: json_param(params, "cachefrom")?,
        squash: params.flag("squash"),
        keep: match (
            params.flag("forcerm") || params.get("version") == Some("2"),
            params.flag_or("rm", true),
        ) {
            (true, _) => KeepContainers::None,
            (false, true) => KeepContainers::Failed,
            (false, false) => KeepContainers::All,
        },
        host: host(params)?,
        credentials: credentials(headers),
        secrets: secrets(headers)?,
        ..BuildOptions::default()
    })
}

/// Reads the parameter `platform`, which may be a comma-separated list.
fn platforms(params: &Params) -> ApiResult<Vec<Platform>> {
    let mut all = Vec::<Platform>::new();
    for text in params.text("platform").split(',') {
        let one = target_platform(&Params::of(vec![("platform", text.trim().to_owned())]))?;
        let one = one.filter(|one| !all.contains(one));
        all.extend(one);
        if all.len() > PLATFORMS_MAX {
            return Err(ApiError::field(
                "platform",
                format!("more than {PLATFORMS_MAX} platforms"),
            ));
        }
    }
    Ok(all)
}

/// Parses the Shoal-specific parameter `cacheto`, which is either an image name or the fields of
/// buildx's `--cache-to`.
fn cache_export(text: &str) -> ApiResult<Option<CacheExport>> {
    let fields = text.split(',').map(|field| field.split_once('=').unwrap_or(("ref", field)));
    let mut fields: BTreeMap<_, _> =
        fields.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let kind = fields.remove("type").unwrap_or_else(|| "registry".to_owned());
    CacheExport::new(&kind, &fields).map_err(|err| ApiError::field("cacheto", err))
}

/// The type and attributes of each output. Without any, the image stays on this node.
pub(crate) fn outputs(params: &Params) -> ApiResult<Vec<(String, BTreeMap<String, String>)>> {
    let outputs: Vec<shoal_wire::docker::image::BuildOutput> = json_param(params, "outputs")?;
    let mut outputs: Vec<_> =
        outputs.into_iter().map(|output| (output.kind, output.attrs)).collect();
    if outputs.is_empty() {
        outputs.push(("moby".to_owned(), BTreeMap::new()));
    }
    let names = params.all("t").join(",");
    for (_, attributes) in outputs.iter_mut().filter(|_| !names.is_empty()) {
        attributes.insert("name".to_owned(), names.clone());
    }
    Ok(outputs)
}

/// Parses a query parameter that contains JSON. An absent parameter yields a zero or empty value.
fn json_param<T: DeserializeOwned>(params: &Params, name: &str) -> ApiResult<T> {
    let json = serde_json::from_str(params.get(name).unwrap_or("null"));
    let json = json.map_err(|err| ApiError::field(name, err))?;
    go::decode(json).map(|it| it.value).map_err(|err| ApiError::field(name, err.reason))
}

/// The settings of the containers that run the steps.
fn host(params: &Params) -> ApiResult<HostConfig> {
    let all = |name| Some(params.all(name).into_iter().map(str::to_owned).collect());
    let host = wire::HostConfig {
        extra_hosts: all("extrahosts"),
        security_opt: all("securityopt"),
        memory: json_param(params, "memory")?,
        memory_swap: json_param(params, "memswap")?,
        cpu_shares: json_param(params, "cpushares")?,
        cpu_period: json_param(params, "cpuperiod")?,
        cpu_quota: json_param(params, "cpuquota")?,
        shm_size: json_param(params, "shmsize")?,
        ulimits: json_param(params, "ulimits")?,
        cpuset_cpus: params.text("cpusetcpus"),
        cpuset_mems: params.text("cpusetmems"),
        cgroup_parent: params.text("cgroupparent"),
        network_mode: params.text("networkmode"),
        isolation: params.text("isolation"),
        ..wire::HostConfig::default()
    };
    host_config(host, &BodyPath::root(Dialect::Docker(Default::default())))
}

/// Reads the registry credentials, skipping unusable entries. Clients send all credentials that
/// they have, so a bad entry must not fail a build that does not need it.
fn credentials(headers: &HeaderMap) -> BTreeMap<String, RegistryAuth> {
    let all = header_object(headers, "x-registry-config").unwrap_or_default();
    let usable = all.iter().filter_map(|(server, entry)| {
        let entry: Value = entry
            .as_object()?
            .iter()
            .map(|(key, value)| (key.to_lowercase(), value.clone()))
            .collect();
        let auth = RegistryAuth::from_header(&URL_SAFE_NO_PAD.encode(entry.to_string())).ok()??;
        Some((registry_of_server(server).unwrap_or("docker.io").to_owned(), auth))
    });
    usable.collect()
}

/// Reads build secrets from the Shoal-specific header `X-Shoal-Secrets`. It is encoded like
/// `X-Registry-Config`, and maps each secret's id to its base64 value.
fn secrets(headers: &HeaderMap) -> ApiResult<BTreeMap<String, Vec<u8>>> {
    let all = header_object(headers, "x-shoal-secrets");
    let all = all.and_then(|all| {
        all.into_iter().map(|(id, value)| Some((id, decode(value.as_str()?)?))).collect()
    });
    all.ok_or_else(|| {
        ApiError::field("X-Shoal-Secrets", "expected base64 of a JSON object with base64 values")
    })
}

/// Decodes a header that contains a base64-encoded JSON object. Returns `None` if the header is
/// malformed.
fn header_object(headers: &HeaderMap, name: &str) -> Option<Map<String, Value>> {
    let Some(header) = headers.get(name) else { return Some(Map::new()) };
    serde_json::from_slice::<Value>(&decode(header.to_str().ok()?)?).ok()?.as_object().cloned()
}

/// Decodes base64 in either the standard or the URL-safe alphabet.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}
