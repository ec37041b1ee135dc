//! Portable names for a project's bind mount paths, which are the same in every checkout: `.`,
//! `./a/b`, `../a` or `~/a`.

use crate::error::Result;
use crate::node::{Body, Node, PathStart};
use std::path::{Path, PathBuf};

/// What replaces a bind-mounted project path in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathSource {
    /// Files of the release, in the image with this name.
    Files(String),
    /// A volume.
    Data,
}

/// Makes a path absolute, and records its base. In a text without a project directory, a relative
/// path is replaced by its portable name instead.
pub(crate) fn resolve(source: &mut Node) -> Result<()> {
    let Some(text) = source.as_text() else { return Ok(()) };
    let start = match text.split('/').next() {
        // An absolute path keeps the base that was already recorded for it, because it may have
        // begun with `$PWD` before interpolation.
        Some("") | None => source.path_start,
        Some("~") => PathStart::Home,
        Some(_) => PathStart::Directory,
    };
    let is_name = source.is_standalone() && start != PathStart::Root;
    let text = if is_name { normal(text) } else { source.path()?.display().to_string() };
    (source.body, source.path_start) = (Body::Text(text), start);
    Ok(())
}

/// Returns the portable name of the path that `mount` binds in the project at `dir`, or `None` if
/// it is a path on the server.
pub(crate) fn of_mount(mount: &Node, dir: &Path) -> Option<String> {
    of_source(mount.get("source")?, dir)
}

/// Returns the portable name of a path that has been [resolved](resolve), or `None` if it was
/// written as an absolute path.
pub(crate) fn of_source(source: &Node, dir: &Path) -> Option<String> {
    let text = source.as_text()?;
    let path = match source.path_start {
        PathStart::Root => return None,
        _ if source.is_standalone() => return Some(text.to_owned()),
        PathStart::Directory => relative(dir, text.as_ref()),
        PathStart::Home => {
            let home = &source.source.variables.get("HOME")?.text;
            Path::new("~").join(relative(home.as_ref(), text.as_ref()))
        }
    };
    Some(normal(&path.to_string_lossy()))
}

/// Normalizes a relative path, as the user wrote it, to its portable name.
pub(crate) fn normal(text: &str) -> String {
    let mut parts = Vec::new();
    for part in text.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && parts.last().is_some_and(|last| !matches!(*last, ".." | "~")) {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    if !matches!(parts.first(), Some(&(".." | "~"))) {
        parts.insert(0, ".");
    }
    parts.join("/")
}

fn relative(dir: &Path, path: &Path) -> PathBuf {
    let shared = dir.iter().zip(path).take_while(|(own, other)| own == other).count();
    let mut way: PathBuf = dir.iter().skip(shared).map(|_| "..").collect();
    way.extend(path.iter().skip(shared));
    way
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_ways_to_write_a_path_give_one_name() {
        for (text, name) in
            [("./", "."), ("a//b/", "./a/b"), ("./a/../../b", "../b"), ("~/./a", "~/a")]
        {
            assert_eq!(normal(text), name);
        }
        assert_eq!(relative("/a/b/c".as_ref(), "/a/d".as_ref()), Path::new("../../d"));
    }
}
