//! Copies a directory of an image into a fresh volume.

use crate::error::{EngineError, Result};
use shoal_tree::{Node, Root, copy_into};
use std::path::Path;

/// Copies the image's content at `from` into the empty directory `to`; `false` if the image has no
/// directory there.
pub(crate) fn copy_up(root: &Root, from: &Path, to: &Path) -> Result<bool> {
    let source = root.follow(from).map_err(EngineError::disk("read", from))?;
    let Some(source) = source.filter(Node::is_dir) else { return Ok(false) };
    Root::open(to)
        .and_then(|to| copy_into(&source, &to))
        .map_err(EngineError::disk("copy the image's content to", to))?;
    Ok(true)
}
