//! Computes fingerprints of the configuration that a container runs with, so that the values
//! themselves never have to leave the node.

use super::api::{Docker, Result, unless};
use super::objects::{ContainerConfig, Image, Inspected};
use super::secrets::read_file;
use hyper::StatusCode;
use shoal_model::storage::uploaded_mount::{BYTES_MAX, LEFT_OUT};
use shoal_tree::fingerprint::{of_bytes, of_file};
use shoal_tree::{Root, path_of};
use shoal_wire::v1::from_docker::{DockerContainer, Fingerprints, ProcessPrints, WantedPrints};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Maximum total size of the file lists in one response.
pub(super) const LISTING_BYTES_MAX: usize = 2 << 20;
/// The bytes that each file counts against `LISTING_BYTES_MAX`, besides its name.
const ENTRY_BYTES: usize = 20;

/// Computes the `wanted` fingerprints of a container. `space` is the remaining budget out of
/// [`LISTING_BYTES_MAX`].
pub(super) async fn take(
    docker: &Docker,
    container: &DockerContainer,
    wanted: WantedPrints,
    space: &mut usize,
) -> Result<Fingerprints> {
    let mut prints = Fingerprints::default();
    for (path, skipped) in wanted.trees {
        let (top, mut left) = (path.clone(), *space);
        let listing = move || of_tree(&top, &skipped, &mut left).map(|files| (files, left));
        if let Ok((files, left)) = shoal_spawn::spawn_blocking(listing).await? {
            prints.trees.insert(path, files);
            *space = left;
        }
    }
    let found = docker.get::<Inspected>(&format!("/containers/{}/json", container.id)).await;
    let Some(found) = unless(StatusCode::NOT_FOUND, found)? else { return Ok(prints) };
    let image = docker.get::<Image>(&format!("/images/{}/json", found.image)).await;
    prints.image = of_process(&unless(StatusCode::NOT_FOUND, image)?.unwrap_or_default().config);
    prints.process = Some(of_process(&found.config));
    for path in wanted.secrets {
        // Compose bind-mounts a secret's file, so the file is still on the node after its container
        // has stopped.
        let read = match container.mounts.iter().find(|mount| mount.target == path) {
            _ if found.state.running => read_file(found.state.pid, path.clone()).await,
            Some(bind) => read_file(std::process::id(), bind.source.clone()).await,
            None => continue,
        };
        prints.secrets.extend(read.ok().map(|data| (path, of_bytes(&data.0))));
    }
    Ok(prints)
}

fn of_process(config: &ContainerConfig) -> ProcessPrints {
    let variables = config.env.iter().filter_map(|line| line.split_once('='));
    ProcessPrints {
        entrypoint: config.entrypoint.iter().map(of_bytes).collect(),
        command: config.cmd.iter().map(of_bytes).collect(),
        variables: variables.map(|(name, value)| (name.to_owned(), of_bytes(value))).collect(),
    }
}

/// Returns the fingerprint of each file below `top`. Fails if the tree is larger than a project may
/// upload. Blocks.
fn of_tree(
    top: &str,
    skipped: &[String],
    space: &mut usize,
) -> io::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    let Some(top) = Root::open(Path::new("/"))?.follow(Path::new(top))? else { return Ok(files) };
    let mut bytes_left = BYTES_MAX;
    top.walk(&mut |path, node| {
        let inner = path_of(path);
        if LEFT_OUT.iter().any(|name| inner.ends_with(name))
            || skipped.iter().any(|other| inner == Path::new(other))
        {
            return Ok(false);
        }
        let bytes = if node.is_file() { node.stat.st_size.cast_unsigned() } else { 0 };
        bytes_left = bytes_left.checked_sub(bytes).ok_or(io::ErrorKind::FileTooLarge)?;
        *space = space.checked_sub(path.len() + ENTRY_BYTES).ok_or(io::ErrorKind::FileTooLarge)?;
        files.extend(of_file(node)?.map(|print| (inner.display().to_string(), print)));
        Ok(true)
    })?;
    Ok(files)
}
