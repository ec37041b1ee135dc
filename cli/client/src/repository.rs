//! Symlink checks for files that the client reads from a checked-out repository without the user
//! naming them.
//!
//! An untrusted repository can link `Dockerfile` to `/proc/self/environ` or to a key, and the first
//! error would print it.

use shoal_tree::normal;
use std::io;
use std::path::{Path, PathBuf};

/// Fails if symlinks resolve `file` to a path outside `dir`. A missing file passes, so that the
/// later read reports the error.
pub(crate) fn check_inside(dir: &Path, file: &Path, way_out: &str) -> io::Result<()> {
    let (Ok(dir), Ok(target)) = (dir.canonicalize(), file.canonicalize()) else {
        // A symlink to one of this process's pipes does not resolve to a path, but can still be
        // read.
        return if file.exists() {
            Err(io::Error::other(format!(
                "it is a symbolic link that does not point to a regular file: {way_out}"
            )))
        } else {
            Ok(())
        };
    };
    if target.starts_with(&dir) {
        Ok(())
    } else {
        Err(io::Error::other(format!(
            "it is a symbolic link that points outside `{}`: {way_out}",
            dir.display()
        )))
    }
}

/// Returns the innermost directory that contains both the build context and the Dockerfile, without
/// resolving the Dockerfile's symlinks. Returns `None` if that is `/`, which means that the file is
/// not part of the context's repository.
pub(crate) fn around(context: &Path, dockerfile: &Path) -> io::Result<Option<PathBuf>> {
    let file = normal(&std::path::absolute(dockerfile)?);
    let names = [normal(&std::path::absolute(context)?), context.canonicalize()?];
    let holds_both = |dir: &&Path| names.iter().any(|context| context.starts_with(dir));
    let dir = file.ancestors().skip(1).find(holds_both);
    Ok(dir.filter(|dir| dir.parent().is_some()).map(Path::to_owned))
}
