//! The cluster's names for uploaded bind mounts and data directories, and the nodes' writable
//! copies of uploaded files. See docs/reference/bind-mounts.md.
//!
//! A path is written as `.`, `./a/b`, `../a` or `~/a`. A data directory becomes a volume. Uploaded
//! files become an image of the stack, which tasks mount. The volume's or image's name is derived
//! from the path, so a stack's specs and volumes show which kind each path is. This naming scheme
//! must never change.

use crate::image::hash::sha256;
use crate::image::stack_images::{FILES_DIRECTORY, REGISTRY, part_for};
use crate::primitives::error::printable_bytes;
use crate::primitives::id::ProjectCopyId;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use crate::{Meta, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The label on a volume mount that records the path of the data directory that the volume
/// replaces.
pub const PATH_LABEL: &str = "shoal.project-path";

/// The prefix of the key of a data directory's volume.
pub const VOLUME_KEY_PREFIX: &str = "dir-";

/// The name prefix of a local volume that contains a node's copy of an uploaded bind mount.
const COPY_PREFIX: &str = "files.";
/// The number of hash digits that end the name of a local volume containing a node's copy of
/// uploaded files.
const COPY_DIGITS: usize = 24;

/// The name of the only top-level entry in an uploaded bind mount's image. That entry is the
/// uploaded file or directory.
pub const CONTENT: &str = "content";

/// The tag suffix for uploaded files that no service may write. Nodes only ever mount such files
/// read-only, so no earlier task can have modified the node's copy.
pub const READ_ONLY_MARK: &str = "-ro";

/// The architecture of an uploaded bind mount's image. Every node accepts it.
pub const ANY_ARCHITECTURE: &str = "any";

/// The maximum total size in bytes of one uploaded path.
pub const BYTES_MAX: u64 = 256 << 20;
/// The maximum number of files and directories that one path may have.
pub const ENTRIES_MAX: u64 = 200_000;

/// The names of files and directories that are never uploaded, because they differ between two
/// checkouts of the same commit.
pub const LEFT_OUT: [&str; 2] = [".git", ".DS_Store"];

/// The maximum number of a path's characters that appear in a name derived from the path.
const SHOWN_CHARS_MAX: usize = 80;
/// The maximum number of bytes of the path in [`Written::InDirectory`].
const EXAMPLE_BYTES_MAX: usize = 256;

/// A node's copy of an uploaded bind mount that tasks have, or may have, written to. The record is
/// created when the node is assigned a task that could write to the copy. It outlives the service
/// and its stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectCopy {
    pub id: ProjectCopyId,
    pub meta: Meta,
    /// The image that the copy was created from, as referenced in specs.
    pub image: String,
    pub node_id: NodeId,
    /// The stack of the first task that used the copy.
    pub stack: Option<String>,
    /// The slot of the first task that used the copy, or 1 if that task had no slot.
    pub slot: u64,
    /// The path at which the first task that used the copy mounted it.
    pub target: String,
    /// When the node was last assigned a task that could write to the copy.
    pub used_at: Timestamp,
    /// The writes that the node has found in the copy, and when they were first reported to the
    /// leader.
    pub written: Option<(Written, Timestamp)>,
}

/// Describes the writes that tasks have made to a node's copy of an uploaded bind mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// The uploaded bind mount is a single file, and it was written to.
    File,
    /// The uploaded bind mount is a directory. The value is the path of one written file in it.
    #[serde(rename = "InFolder")]
    InDirectory(String),
}

/// Asks a node what tasks have written to its copies of these images. A copy that the node can't
/// read is omitted from the response. A copy that the node does not have is reported as unmodified.
#[derive(Debug)]
pub struct FindWrittenCopies(pub Vec<String>);

/// A node's response to [`FindWrittenCopies`], keyed by image.
pub type CopyReports = BTreeMap<String, Option<Written>>;

impl ProjectCopy {
    /// Derives the record's id from the image and the node, so that all managers assign the same id
    /// to a new record.
    pub fn id_of(image: &str, node_id: NodeId) -> ProjectCopyId {
        let hash = sha256(format!("{node_id} {image}"));
        ProjectCopyId::from_bits(u128::from_str_radix(&hash.hex()[..32], 16).unwrap_or_default())
    }

    /// The path of a written file, as the task sees it.
    pub fn path_of(&self, written: &Written) -> String {
        match written {
            Written::File => self.target.clone(),
            Written::InDirectory(file) => format!("{}/{file}", self.target),
        }
    }
}

impl NodeQuery for FindWrittenCopies {
    const METHOD: Method = Method::WrittenCopies;
    type Request = Vec<String>;
    type Frame = CopyReports;
    type Answer = CopyReports;

    fn deadline(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    fn check(&self, mut reports: CopyReports) -> Result<CopyReports, RpcError> {
        reports.retain(|image, _| self.0.contains(image));
        for written in reports.values_mut().flatten() {
            if let Written::InDirectory(file) = written {
                *file = printable_bytes(file, EXAMPLE_BYTES_MAX);
            }
        }
        Ok(reports)
    }
}

/// Returns the key of a data directory's volume within its stack, such as `dir-db.data` for
/// `./db/data`.
pub fn volume_key(path: &str) -> String {
    let is_plain = |rest: &&str| {
        rest.len() <= SHOWN_CHARS_MAX
            && rest.chars().all(|letter| letter.is_ascii_alphanumeric() || "/_-".contains(letter))
    };
    match path.strip_prefix("./").filter(is_plain) {
        Some(rest) => format!("{VOLUME_KEY_PREFIX}{}", rest.replace('/', ".")),
        None => format!("{VOLUME_KEY_PREFIX}{}", unique_words(path, path, 8)),
    }
}

/// Returns the repository name for the images that contain the files uploaded from `path`.
pub fn repository(stack: &str, path: &str) -> String {
    format!("{REGISTRY}/{}/{FILES_DIRECTORY}{}", part_for(stack), unique_words(path, path, 8))
}

/// The name of `image` without its tag and digest, if it is the image of an uploaded bind mount.
pub fn repository_of(image: &str) -> Option<&str> {
    let (_stack, name) = image.strip_prefix(REGISTRY)?.strip_prefix('/')?.split_once('/')?;
    image.split([':', '@']).next().filter(|_| name.starts_with(FILES_DIRECTORY))
}

/// Returns the name of the local volume that contains a node's copy of the files in `image`. The
/// name contains no `_`, so it has no stack's prefix, and therefore no deployer can mount the
/// volume by name.
pub fn copy_name(image: &str) -> String {
    let repository = repository_of(image).unwrap_or_default();
    let shown = repository.rsplit_once('-').map_or(repository, |(start, _hash)| start);
    let shown = shown.trim_start_matches(REGISTRY).replace(FILES_DIRECTORY, "");
    format!("{COPY_PREFIX}{}", unique_words(&shown, image, COPY_DIGITS))
}

/// Whether the name of a local volume has the form of a [`copy_name`].
pub fn is_copy_name(name: &str) -> bool {
    name.starts_with(COPY_PREFIX)
        && name.rsplit_once('-').is_some_and(|(_, hash)| hash.len() == COPY_DIGITS)
}

/// Returns the letters and digits of `shown` as lowercase words, followed by a hash of `identity`.
fn unique_words(shown: &str, identity: &str, digits: usize) -> String {
    let shown = shown[..shown.floor_char_boundary(SHOWN_CHARS_MAX)].to_ascii_lowercase();
    let hash = sha256(identity);
    let words = shown.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words = words.filter(|word| !word.is_empty()).chain([&hash.hex()[..digits]]);
    Vec::from_iter(words).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::reference::Reference;
    use std::collections::BTreeSet;

    #[test]
    fn similar_paths_get_different_and_valid_names() {
        let long = format!("./{}", "ä".repeat(300));
        let paths = [".", "./a/b", "./a.b", "./a-b", "./A/b", "../a/b", "~/a/b", "./a b", &long];
        assert_eq!(BTreeSet::from(paths.map(volume_key)).len(), paths.len());
        let images = paths.map(|path| Reference::parse(&repository("my_shop", path)).unwrap());
        let copies = BTreeSet::from(images.map(|image| copy_name(&image.familiar())));
        assert_eq!(copies.len(), paths.len());
        assert!(copies.iter().all(|name| name.starts_with("files.my-shop-")));
    }

    #[test]
    fn the_names_are_frozen() {
        assert_eq!(volume_key("./db/pg_data"), "dir-db.pg_data");
        assert_eq!(volume_key("../Data"), "dir-data-45be8d19");
        let name = "stack.invalid/shop/project.files/nginx-conf-11493a18";
        assert_eq!(repository("shop", "./nginx.conf"), name);
        assert_eq!(repository_of(&format!("{name}:1@sha256:ab")), Some(name));
        assert_eq!(repository_of("stack.invalid/shop/web:1"), None);
    }
}
