//! Attestations for a build's result: SLSA provenance, and an SBOM produced by a generator. The
//! generator is untrusted.

use crate::cache::now;
use crate::confine::create_container;
use crate::error::{BuildError, Result, blocking, invalid};
use crate::job::Job;
use crate::materials::package_url;
use crate::mounts::{Mount, MountKind, Mounted};
use crate::options::{AttestFields, StepEvent};
use crate::provenance::{Start, provenance};
use crate::run::follow;
use crate::sources::CopySource;
use crate::stage::Stage;
use crate::workspace::{private_dir, remove_container, set_access};
use serde::Deserialize;
use serde_json::{Map, Value};
use shoal_engine::ContainerConfig;
use shoal_image::{Algorithm, Attestation, Hasher, Image, Role};
use shoal_model::primitives::error::chain;
use shoal_tree::{Clash, Entry, Extractor, Kind, Root};
use std::io;
use std::path::Path;
use std::sync::Arc;

const SBOM_MEMORY_BYTES_MAX: u64 = 256 << 20;
const SPDX: &str = "https://spdx.dev/Document";
const GENERATOR: &str = "docker/buildkit-syft-scanner:stable-1";
/// Where an SBOM generator finds the files to scan. It names its main output file after the last
/// part of this path.
const SCAN_SOURCE: &str = "/run/src/core/sbom";
const SCAN_DESTINATION: &str = "/run/out";
/// The most bytes of all files that an SBOM generator writes.
const SBOM_BYTES_MAX: u64 = 32 << 20;
const SBOM_FILES_MAX: usize = 64;

/// Generates the attestations that the client has requested, for the platform that the job is
/// currently building.
pub(crate) async fn attest(
    job: &Job<'_>,
    stage: &Stage,
    start: &Start,
) -> Result<Vec<Attestation>> {
    let wanted = &job.options.attest;
    let mut all = Vec::new();
    if let Some(fields) = &wanted.sbom {
        let generator = fields.get("generator").map_or(GENERATOR, String::as_str);
        all = Box::pin(scan(job, stage, generator, fields)).await.map_err(|err| match err {
            BuildError::Cancelled => err,
            _ => invalid(format!("the SBOM generator `{generator}` failed: {}", chain(&err))),
        })?;
    }
    all.extend(wanted.provenance.as_ref().map(|fields| provenance(job, fields, start)));
    let platform = stage.platform.clone().unwrap_or_else(|| stage.base.platform());
    for one in &mut all {
        one.names = job.options.names.iter().map(|name| package_url(name, &platform)).collect();
    }
    Ok(all)
}

/// Runs an SBOM generator using BuildKit's protocol, as an extra step after the Dockerfile's last
/// step.
async fn scan(
    job: &Job<'_>,
    stage: &Stage,
    generator: &str,
    fields: &AttestFields,
) -> Result<Vec<Attestation>> {
    let step = job.plan.instructions.len() + 1;
    let instruction = format!("generating sbom using {generator}");
    job.emit(step, StepEvent::Started { of: step, instruction }).await?;
    let scanner = Stage { step, ..Stage::on(job.image(generator, None, step).await?) };
    let mut config = ContainerConfig {
        image: scanner.base.id.to_string(),
        host: job.options.host.clone(),
        ..ContainerConfig::default()
    };
    "json-file".clone_into(&mut config.host.log.driver);
    let mut variables = fields.clone();
    variables.remove("generator");
    variables.insert("SOURCE".to_owned(), SCAN_SOURCE.to_owned());
    variables.insert("DESTINATION".to_owned(), SCAN_DESTINATION.to_owned());
    config.env =
        variables.iter().map(|(name, value)| format!("BUILDKIT_SCAN_{name}={value}")).collect();
    let root = Arc::new(job.engine.mount_image(&stage.files, None).await?);
    let source = CopySource::new(root, "/".into(), "source".into());
    let mount = |kind, target: &str, writable| Mount {
        kind,
        target: target.to_owned(),
        writable,
        owner: (0, 0),
        mode: 0,
    };
    let mounts = vec![
        mount(MountKind::Bind(source), SCAN_SOURCE, false),
        mount(MountKind::Tmpfs { bytes: 0 }, "/tmp", true),
    ];
    let _mounted = Mounted::prepare(job, stage, mounts, &mut config.host).await?;
    let scratch = job.workspace.scratch().await?;
    let out = scratch.0.join("out");
    let dir = scratch.0.join("out");
    let make = move || private_dir(&dir).and_then(|()| set_access(&dir, (0, 0), 0o777));
    blocking("create a temporary directory", make).await?;
    config.host.binds.push(format!("{}:{SCAN_DESTINATION}:rw", out.display()));
    let note = job.workspace.container_note().await?;
    let name = note.0.file_name().map(|name| name.display().to_string());
    let id = create_container(job.engine, &job.options, name, config).await?;
    let outcome = follow(job, &scanner, id).await;
    if let Err(err) = remove_container(job.engine, &id.to_string()).await {
        // Leave the container's cleanup note on disk, so that the next daemon removes the
        // container.
        std::mem::forget(note);
        return outcome.and(Err(err));
    }
    outcome?;
    let all = blocking("read its statements", move || read_statements(&out)).await?;
    job.emit(step, StepEvent::Finished(stage.files.id.clone())).await?;
    Ok(all)
}

fn read_statements(dir: &Path) -> io::Result<Vec<Attestation>> {
    let root = Root::open(dir)?;
    let mut all = Vec::new();
    let mut space = SBOM_BYTES_MAX;
    let mut names = root.top()?.names()?;
    if !(1..=SBOM_FILES_MAX).contains(&names.len()) {
        return Err(io::Error::other(format!("expected 1 to {SBOM_FILES_MAX} files")));
    }
    // Consumers treat the first statement as the main one, so `sbom.spdx.json` is sorted first.
    names.sort_by_key(|name| name.as_slice() != b"sbom.spdx.json");
    for name in names {
        let name = String::from_utf8_lossy(&name).into_owned();
        let bytes = root.read(Path::new(&name), space + 1)?.unwrap_or_default();
        let too_large = || {
            io::Error::other(format!(
                "the SBOM files are larger than {SBOM_BYTES_MAX} bytes in total"
            ))
        };
        space = space.checked_sub(bytes.len() as u64).ok_or_else(too_large)?;
        let predicate = predicate_of(&name, &bytes)?;
        // JSON numbers can get longer when they are serialized again, so that growth counts against
        // the limit too.
        let growth = predicate.len().saturating_sub(bytes.len());
        space = space.checked_sub(growth as u64).ok_or_else(too_large)?;
        all.push(Attestation { file: Some(name), names: Vec::new(), kind: SPDX, predicate });
    }
    Ok(all)
}

/// The part of a generator's in-toto statement that is kept.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    predicate_type: String,
    predicate: Map<String, Value>,
}

fn predicate_of(name: &str, bytes: &[u8]) -> io::Result<String> {
    let refuse = |why: &str| Err(io::Error::other(format!("`{}` {why}", name.escape_debug())));
    // The name becomes that of a file in the user's output directory, so only plain characters are
    // allowed.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if !name.ends_with(".spdx.json") || name.starts_with('.') || !name.chars().all(is_plain) {
        return refuse("is not a valid SBOM name: expected NAME.spdx.json");
    }
    // The approximate memory cost of each byte once it is parsed.
    let cost = |byte: &u8| match byte {
        b'{' => 640,
        b'[' | b',' => 128,
        _ => 1,
    };
    if bytes.iter().map(cost).sum::<u64>() > SBOM_MEMORY_BYTES_MAX {
        return refuse("has too many values");
    }
    match serde_json::from_slice(bytes) {
        Ok(Statement { predicate_type, predicate }) if predicate_type == SPDX => {
            Ok(Value::Object(predicate).to_string())
        }
        _ => refuse(&format!("is not an in-toto statement of type {SPDX}")),
    }
}

/// Returns the files of `image`, with the attestation statements about them added at the top level.
pub(crate) async fn with_statements(
    job: &Job<'_>,
    image: &Image,
    all: &[Attestation],
) -> Result<Image> {
    if !job.options.attest.has_files || all.iter().all(|one| one.file.is_none()) {
        return Ok(image.clone());
    }
    let scratch = job.workspace.scratch().await?;
    let root = job.engine.mount_image(image, Some(&scratch.0)).await?;
    let all = all.to_vec();
    let time = now().0 / 1_000_000_000;
    blocking("write the attestations", move || write_statements(&root, &all, time)).await?;
    let changes = job.engine.changes_in(&scratch.0.join("upper"), image).await?;
    job.create(image.machine(), &image.layers, Some(changes), Role::Step).await
}

fn write_statements(root: &Root, all: &[Attestation], time: i64) -> io::Result<()> {
    let mut subjects = Vec::new();
    root.top()?.walk(&mut |path, node| {
        if node.is_file() {
            let mut hasher = Hasher::new(Algorithm::Sha256);
            io::copy(&mut node.open()?, &mut hasher)?;
            subjects.push((String::from_utf8_lossy(path).into_owned(), hasher.finish()));
        }
        Ok(true)
    })?;
    let mut extractor = Extractor::new(root, Path::new("/"), Clash::Refuse);
    for one in all {
        let Some(name) = &one.file else { continue };
        if root.node(Path::new(name)).is_ok() {
            return Err(io::Error::other(format!(
                "the build result already has a file `{name}`, which conflicts with an \
                 attestation: rename it"
            )));
        }
        let text = one.statement(&subjects);
        let entry = Entry::new(name.as_str(), Kind::File, 0o644);
        let entry = Entry { size: text.len() as u64, mtime: (time, 0), ..entry };
        extractor.put(entry, &mut text.as_bytes())?;
    }
    extractor.finish()
}

#[cfg(test)]
mod tests {
    use super::{SPDX, predicate_of};

    #[test]
    fn a_generator_chooses_neither_any_name_nor_the_daemons_memory() {
        let with =
            |list: &str| format!(r#"{{"predicateType":"{SPDX}","predicate":{{"a":[{list}0]}}}}"#);
        assert_eq!(predicate_of("sbom.spdx.json", with("").as_bytes()).unwrap(), r#"{"a":[0]}"#);
        for name in [".envrc", "build.sh", ".wh.a.spdx.json", "$(x).spdx.json"] {
            assert!(predicate_of(name, with("").as_bytes()).is_err(), "{name}");
        }
        let bomb = with(&r#"{"":0},"#.repeat(500_000));
        assert!(predicate_of("sbom.spdx.json", bomb.as_bytes()).is_err());
    }
}
