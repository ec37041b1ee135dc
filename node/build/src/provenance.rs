//! SLSA provenance: the parameters of a build, and the inputs that it has read.

use crate::cache::now;
use crate::job::Job;
use crate::materials::Material;
use crate::options::{AttestFields, BuildOptions};
use crate::plan::is_proxy_arg;
use crate::source_info::SourceInfo;
use serde::Serialize;
use shoal_image::{Attestation, machine_platform, sorted_json};
use shoal_model::Timestamp;
use std::collections::BTreeMap;

const SLSA: &str = "https://slsa.dev/provenance/v1";
/// The document that defines the build parameters, which have BuildKit's names.
const BUILD_TYPE: &str =
    "https://github.com/moby/buildkit/blob/master/docs/attestations/slsa-definitions.md";

/// The provenance data that is recorded before the build's first step.
pub(crate) struct Start {
    time: Timestamp,
    source: ConfigSource,
}

impl Start {
    pub(crate) fn of(job: &Job<'_>) -> Self {
        let context = job.options.attest.materials.take().pop();
        let context = context.filter(|_| job.options.dockerfile_directory.is_none());
        Self {
            time: now(),
            source: ConfigSource { context, path: job.context.dockerfile_name.clone() },
        }
    }
}

/// Returns the provenance attestation for the job's current platform.
pub(crate) fn provenance(job: &Job<'_>, fields: &AttestFields, start: &Start) -> Attestation {
    let get = |key: &str| fields.get(key).map_or("", String::as_str);
    let is_detailed = get("mode") == "max";
    let has_times = job.plan.epoch.is_none();
    let dockerfile =
        || SourceInfo::dockerfile(&job.context.dockerfile_name, &job.context.dockerfile);
    let request = Request { frontend: "dockerfile.v0", args: arguments(&job.options, is_detailed) };
    let predicate = Predicate {
        build_definition: BuildDefinition {
            build_type: BUILD_TYPE,
            external_parameters: ExternalParameters {
                config_source: start.source.clone(),
                request,
            },
            internal_parameters: InternalParameters {
                builder_platform: machine_platform().to_string(),
            },
            resolved_dependencies: job.options.attest.materials.take(),
        },
        run_details: RunDetails {
            builder: BuilderId { id: get("builder-id").to_owned() },
            metadata: Metadata {
                started_on: has_times.then(|| start.time.rfc3339()),
                finished_on: has_times.then(|| now().rfc3339()),
                buildkit: is_detailed
                    .then(|| BuildkitMetadata { source: Sources { infos: [dockerfile()] } }),
            },
        },
    };
    Attestation {
        file: (get("inline-only") != "true").then(|| "provenance.json".to_owned()),
        names: Vec::new(),
        kind: SLSA,
        predicate: sorted_json(&predicate).to_string(),
    }
}

/// Returns the build's options, under the names that BuildKit's frontend uses for them.
fn arguments(options: &BuildOptions, is_detailed: bool) -> BTreeMap<String, String> {
    let mut all =
        BTreeMap::from_iter(options.target.clone().map(|name| ("target".to_owned(), name)));
    if options.no_cache || !options.no_cache_stages.is_empty() {
        let stages = if options.no_cache { &[][..] } else { &options.no_cache_stages[..] };
        all.insert("no-cache".to_owned(), stages.join(","));
    }
    if is_detailed {
        // Proxy arguments are omitted, because a proxy address may contain a password, and clients
        // add these arguments automatically.
        let args = options.args.iter().filter(|(name, _)| !is_proxy_arg(name));
        all.extend(args.map(|(name, value)| (format!("build-arg:{name}"), value.clone())));
        all.extend(
            options.labels.iter().map(|(name, value)| (format!("label:{name}"), value.clone())),
        );
    }
    all
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Predicate {
    build_definition: BuildDefinition,
    run_details: RunDetails,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BuildDefinition {
    build_type: &'static str,
    external_parameters: ExternalParameters,
    internal_parameters: InternalParameters,
    resolved_dependencies: Vec<Material>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExternalParameters {
    config_source: ConfigSource,
    request: Request,
}

/// The Dockerfile's path, and the remote context that contains it.
#[derive(Clone, Serialize)]
struct ConfigSource {
    #[serde(flatten)]
    context: Option<Material>,
    path: String,
}

#[derive(Serialize)]
struct Request {
    frontend: &'static str,
    args: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InternalParameters {
    builder_platform: String,
}

#[derive(Serialize)]
struct RunDetails {
    builder: BuilderId,
    metadata: Metadata,
}

#[derive(Serialize)]
struct BuilderId {
    id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(skip_serializing_if = "Option::is_none")]
    started_on: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    finished_on: Option<String>,
    #[serde(rename = "buildkit_metadata", skip_serializing_if = "Option::is_none")]
    buildkit: Option<BuildkitMetadata>,
}

#[derive(Serialize)]
struct BuildkitMetadata {
    source: Sources,
}

#[derive(Serialize)]
struct Sources {
    infos: [SourceInfo; 1],
}
