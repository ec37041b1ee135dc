//! Hashes an image's build inputs into one digest, which is the same in every checkout of a commit.

use super::exposure::{self, EnvFiles, Exposure};
use super::files::Loaded;
use super::images::arguments;
use crate::args::build::BuildArgs;
use crate::checkout::ContextFilter;
use crate::commands::build_context::LocalContext;
use shoal_compose::Build;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::name_in;
use shoal_model::stack::release::STAMP_BYTES;
use std::collections::BTreeSet;

/// The sources of one build. They are unknown if the build context is remote or unreadable. The
/// build itself reports an unreadable context.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) filter: Option<ContextFilter>,
    /// The secrets and env files that the build does not get.
    pub(super) private: Vec<std::path::PathBuf>,
    pub(super) env_files: EnvFiles,
    /// The warnings that are printed whenever the build runs.
    pub(super) warnings: Vec<String>,
    /// The notes that are printed in a plan and in a stack's first deployment.
    pub(super) notes: Vec<String>,
    /// The hash of the build's inputs. `None` if the build has to run in every deployment.
    pub(super) digest: Option<Digest>,
    /// The texts in which the build can name other images.
    references: String,
}

impl Sources {
    /// Determines the sources of `build`. `planned` lists the platforms that the image is built
    /// for.
    pub(super) fn of(build: &Build, planned: &BTreeSet<String>, loaded: &Loaded) -> Self {
        let args = arguments(build);
        let Ok(context) = LocalContext::open(&args) else { return Self::default() };
        let Exposure { filter, private, env_files, warnings, notes } =
            exposure::filter(&context, loaded);
        let dockerfile = String::from_utf8_lossy(&context.dockerfile).to_lowercase();
        let lines =
            dockerfile.lines().filter(|line| line.contains("from") || line.contains("arg "));
        let values = build.args.values().chain(build.contexts.values()).map(String::as_str);
        let references = Vec::from_iter(lines.chain(values)).join("\n");
        let digest = digest(build, planned, &filter, &loaded.stack.name);
        Self { filter: Some(filter), private, env_files, warnings, notes, digest, references }
    }

    /// Returns the source hash, which records that `image`, a name with a digest, was built from
    /// these sources.
    pub(super) fn stamp(&self, image: &str) -> Option<String> {
        let image = Reference::parse(image).ok()?;
        let both = sha256(format!("{} {}", self.digest.as_ref()?, image.digest()?));
        Some(both.hex()[..STAMP_BYTES].to_owned())
    }

    /// Whether the build may take files from the image with this name.
    pub(super) fn may_use(&self, image: &str) -> bool {
        let name = image.rsplit('/').next().and_then(|last| last.split(':').next());
        self.filter.is_none() || self.references.contains(name.unwrap_or(image))
    }
}

/// The digest of a build's sources and settings. Like the builder's cache, it covers neither
/// secrets nor what a step downloads.
fn digest(
    build: &Build,
    planned: &BTreeSet<String>,
    filter: &ContextFilter,
    stack: &str,
) -> Option<Digest> {
    let Build {
        context: _,
        file: _,
        dockerfile: _,
        tags,
        target,
        args,
        labels,
        contexts,
        platforms,
        pull,
        no_cache,
        no_cache_filter,
        cache_from: _,
        cache_to: _,
        network,
        extra_hosts,
        shm_size_bytes: _,
        ulimits: _,
        entitlements,
        provenance,
        sbom,
        ssh: _,
        secrets: _,
    } = build;
    if *pull || *no_cache || !no_cache_filter.is_empty() {
        return None;
    }
    let of_files =
        |args: BuildArgs| Some(LocalContext::open(&args).ok()?.digest().ok()?.to_string());
    let mut files = vec![of_files(BuildArgs { filter: Some(filter.clone()), ..arguments(build) })?];
    for (name, place) in contexts {
        let whole = ContextFilter { left_out: Vec::new(), omits_git: false, ..filter.clone() };
        let directory = BuildArgs {
            context: place.clone(),
            dockerfile: Some(String::new()),
            filter: Some(whole),
            ..BuildArgs::default()
        };
        let is_image = place.starts_with("docker-image://");
        files.extend([name.clone(), if is_image { place.clone() } else { of_files(directory)? }]);
    }
    // An admin and a deployer give one image different names, so each tag is converted to its name
    // in the stack before it is hashed.
    let in_stack =
        |tag: &String| Some(name_in(stack, &Reference::parse(tag).ok()?).ok()?.to_string());
    let names: BTreeSet<_> = tags.iter().map(in_stack).collect();
    let settings =
        (target, args, labels, platforms, network, extra_hosts, entitlements, provenance, sbom);
    serde_json::to_vec(&(files, names, planned, settings)).ok().map(sha256)
}
