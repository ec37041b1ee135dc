//! The daemon's directories. Docker's own are never written to, except for one subdirectory.

use shoal_atomic_file::{Durability, state};
use shoal_model::cluster::level::{BASELINE, FEATURE_LEVEL};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

const BESIDE_DOCKER: &str = "shoal";
const DOCKER_DEFAULTS: [&str; 3] = ["/var/lib/docker", "/var/run/docker", "/run/docker"];
/// Paths that identify a data root or exec root of Docker. `shoal/engine-id` is Shoal's own file,
/// written by an earlier start that found one of the other paths in the same root.
const DOCKER_MARKS: [&str; 6] =
    ["overlay2", "image", "buildkit", "network/files", "libnetwork", "shoal/engine-id"];
/// Paths that only a data root of Shoal has. Any one is enough, because a damaged disk may have
/// lost the others.
const OWN_MARKS: [&str; 3] = ["format", "images/lock", "certs/node.crt"];

/// Why this version can't use a data root.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("failed to {action} `{path}`: {err}")]
    Mark { action: &'static str, path: std::path::PathBuf, err: std::io::Error },
    #[error(
        "`{root}` was written by {writer} version of Shoal, whose formats this version can't \
         read; nothing was changed. Run that version again, or start with an empty `--data-root` \
         (the files of volumes are in `{root}/volumes/NAME/_data`)"
    )]
    OtherVersion { root: std::path::PathBuf, writer: &'static str },
}

/// Returns the default data root. Purging Docker's package may delete Docker's directory, so
/// `dockerd` uses that directory only if it is a separate file system. Examples are a dedicated
/// disk for containers, and the volume of a CI image whose root file system can't store layers.
pub(crate) fn default_data_root(is_dockerd: bool) -> &'static Path {
    use std::os::unix::fs::MetadataExt as _;
    let ours = Path::new("/var/lib/shoal");
    let dockers = Path::new(DOCKER_DEFAULTS[0]);
    let device = |path: &Path| path.metadata().ok().map(|dir| dir.dev());
    let is_mounted = dockers.exists() && device(dockers) != dockers.parent().and_then(device);
    let is_chosen = dockers.join(BESIDE_DOCKER).exists() || (is_mounted && !ours.exists());
    if is_dockerd && is_chosen { dockers } else { ours }
}

/// Returns the directory to use for the configured root: a subdirectory if the root is Docker's.
/// Both engines have `containers` and `volumes` directories, and each would consider the other's
/// damaged.
pub(crate) fn apart_from_docker(root: &Path) -> std::io::Result<PathBuf> {
    let root = if root.is_absolute() { root.to_owned() } else { std::path::absolute(root)? };
    let has = |name: &str| root.join(name).exists();
    let is_default = DOCKER_DEFAULTS.iter().any(|default| root == Path::new(default));
    let is_ours = OWN_MARKS.into_iter().any(has);
    let is_dockers = !is_ours && (is_default || DOCKER_MARKS.into_iter().any(has));
    Ok(if is_dockers { root.join(BESIDE_DOCKER) } else { root })
}

/// Refuses a data root whose format is older than [`BASELINE`], and writes the format marker into a
/// new data root. This runs before anything else writes to the data root.
pub(crate) fn check_format(data_root: &Path) -> Result<(), FormatError> {
    let path = data_root.join("format");
    let failed = |action, err| FormatError::Mark { action, path: path.clone(), err };
    let id = data_root.join("engine-id");
    let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().parse::<u32>();
    let level = match state::parse(&path, number) {
        Ok(level) => level.map_err(|err| failed("read", std::io::Error::other(err)))?,
        Err(err) if err.kind() != ErrorKind::NotFound && !state::is_damage(&err) => {
            return Err(failed("read", err));
        }
        // The engine id has a checksum, which only a daemon that had accepted the `format` file can
        // have written. So the `format` file was lost, and is written again.
        Err(_) if state::has_checksum(&id) => {
            state::note_damage(&path);
            tracing::warn!(path = %path.display(), "the data root's format marker was lost");
            return mark(data_root, &path).map_err(|err| failed("write", err));
        }
        // Every version has written the engine id, so a data root with an id and no `format` file
        // comes from a version that predates the `format` file.
        Err(_) if id.exists() => 0,
        Err(_) => return mark(data_root, &path).map_err(|err| failed("write", err)),
    };
    let writer = match level {
        BASELINE..=FEATURE_LEVEL => return Ok(()),
        ..BASELINE => "an older, unreleased",
        _ => "a newer",
    };
    Err(FormatError::OtherVersion { root: data_root.to_owned(), writer })
}

fn mark(data_root: &Path, path: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o711).create(data_root)?;
    state::write(path, format!("{BASELINE}\n").as_bytes(), 0o644, Durability::Synced)
}

/// The id in `/info`: a random UUID, made at the first start.
pub(crate) fn engine_id(data_root: &Path) -> String {
    let path = data_root.join("engine-id");
    let text = |bytes: &[u8]| str::from_utf8(bytes).map(|text| text.trim().to_owned());
    if let Ok(Ok(known)) = state::parse(&path, text)
        && !known.is_empty()
    {
        return known;
    }
    let hex = format!("{:032x}", rand::random::<u128>());
    let id =
        format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..]);
    // A failed write is only logged, because the daemon must start on a full disk.
    if let Err(err) = state::write(&path, id.as_bytes(), 0o600, Durability::Synced) {
        tracing::warn!(%err, path = %path.display(), "failed to save the engine's id");
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_that_has_lost_its_images_is_not_taken_for_dockers() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        // The `image` directory makes the root look like Docker's, but Shoal also creates it, for
        // cAdvisor.
        std::fs::create_dir(root.join("image")).unwrap();
        assert_eq!(apart_from_docker(root).unwrap(), root.join("shoal"));
        check_format(root).unwrap();
        assert_eq!(apart_from_docker(root).unwrap(), root);
    }

    #[test]
    fn only_data_of_a_supported_format_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        let mark = dir.path().join("data/format");
        check_format(&root).unwrap();
        engine_id(&root);
        check_format(&root).unwrap();

        std::fs::remove_file(&mark).unwrap();
        check_format(&root).unwrap();

        let write = |path: &Path, text: &str| {
            shoal_atomic_file::replace(path, text.as_bytes(), 0o600, Durability::Cached).unwrap();
        };
        write(&mark, &(FEATURE_LEVEL + 1).to_string());
        assert!(check_format(&root).unwrap_err().to_string().contains("a newer version"));
        std::fs::remove_file(&mark).unwrap();
        write(&root.join("engine-id"), "older");
        assert!(
            check_format(&root).unwrap_err().to_string().contains("an older, unreleased version")
        );
        assert!(!mark.exists());
    }
}
