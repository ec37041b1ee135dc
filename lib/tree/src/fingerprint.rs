//! Short hashes that let two machines check whether they have the same content. They detect
//! accidental differences, but are too short to resist forgery.

use crate::pack::{TreeNode, kind_of};
use crate::tarball::Kind;
use shoal_model::image::digest::Algorithm;
use shoal_model::image::hash::{Hasher, sha256};
use std::io::{self, Read as _};

/// The fingerprint of a value, or of a file with this content.
pub fn of_bytes(bytes: impl AsRef<[u8]>) -> String {
    sha256(bytes).short().to_owned()
}

/// Returns the fingerprint of a regular file or a symbolic link, or `None` for other file types,
/// which have no content.
pub fn of_file(node: &impl TreeNode) -> io::Result<Option<String>> {
    Ok(match kind_of(node.stat()) {
        Some(Kind::File) => {
            let mut hasher = Hasher::new(Algorithm::Sha256);
            io::copy(&mut node.open()?.take(node.stat().st_size.cast_unsigned()), &mut hasher)?;
            Some(hasher.finish().short().to_owned())
        }
        Some(Kind::Symlink) => Some(of_bytes(node.link_target()?)),
        _ => None,
    })
}
