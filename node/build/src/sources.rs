//! The files that a COPY, an ADD or a bind mount reads, and the digest of their content. All
//! functions here do blocking I/O.

use crate::job::cancellable;
use shoal_image::{Algorithm, Digest, Hasher};
use shoal_tree::budget::Budget;
use shoal_tree::{
    Entry, Glob, IgnoreRules, Node, Packer, Root, Sink, TarWriter, join, normal, path_of,
};
use std::io::{self, BufRead};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The budget cost of matching one file against a wildcard. The budget allows a build eight million
/// such matches.
const VISIT_STEPS: usize = 16;

/// A file or directory.
#[derive(Clone)]
pub(crate) struct CopySource {
    pub(crate) root: Arc<Root>,
    pub(crate) path: PathBuf,
    /// The source's path below the destination. For a directory, it is only used with `--parents`.
    pub(crate) name: PathBuf,
    /// Whether to unpack the source if it is an archive.
    pub(crate) unpack: bool,
    /// Whether the source's modification time is part of its digest. That is the case if the time
    /// is the same on every machine, as for a download.
    pub(crate) has_lasting_time: bool,
}

impl CopySource {
    pub(crate) fn new(root: Arc<Root>, path: PathBuf, name: PathBuf) -> Self {
        Self { root, path, name, unpack: false, has_lasting_time: false }
    }

    /// Returns the files that match a path with wildcards. `..` can't lead above the root.
    pub(crate) fn matching(
        root: &Arc<Root>,
        pattern: &str,
        parents: bool,
        unpack: bool,
        budget: &Budget,
    ) -> io::Result<Vec<Self>> {
        // With `--parents`, directories before `/./` are not kept.
        let dropped = pattern
            .split_once("/./")
            .map_or(1, |(before, _)| normal(Path::new(before)).iter().count());
        let source = |path: PathBuf| {
            let name = if parents {
                path.iter().skip(dropped).collect()
            } else {
                path.file_name().unwrap_or_default().into()
            };
            Self { unpack, ..Self::new(Arc::clone(root), path, name) }
        };
        let path = normal(Path::new(pattern));
        let is_literal =
            |part: &&std::ffi::OsStr| !part.as_bytes().iter().any(|byte| b"*?[".contains(byte));
        let start: PathBuf = path.iter().take_while(is_literal).collect();
        if start == path {
            return Ok(vec![source(path)]);
        }
        let rest = path.strip_prefix(&start).map_err(io::Error::other)?.to_string_lossy();
        let rest = if parents { rest.into_owned() } else { rest.replace("**", "*") };
        let depth = if rest.contains("**") { usize::MAX } else { rest.split('/').count() };
        let glob = Glob::for_paths(&rest, budget)?;
        let mut found = Vec::new();
        if let Some(top) = root.follow(&start)? {
            top.walk(&mut |below, _| {
                // Each pattern walks the files again, so every visited file is charged to the
                // budget.
                budget.spend(VISIT_STEPS)?;
                let name = String::from_utf8_lossy(below);
                let matches =
                    !below.is_empty() && glob.matches(&name, &mut budget.meter_for_file()?)?;
                if matches {
                    let path = start.join(path_of(below));
                    budget.keep(size_of::<Self>() + path.as_os_str().len())?;
                    found.push(source(path));
                }
                Ok(!matches && path_of(below).iter().count() < depth)
            })?;
        }
        Ok(found)
    }

    /// Opens the source. A symlink is resolved to its target, within the source's own root.
    pub(crate) fn node(&self) -> io::Result<Node> {
        let missing = || {
            format!(
                "`{}`: file not found in build context, stage or image, or excluded by .dockerignore",
                self.path.display()
            )
        };
        self.root
            .follow(&self.path)?
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing()))
    }

    /// Passes the source to `sink` under `name`, with everything below it.
    pub(crate) fn pack(
        &self,
        name: &Path,
        excluded: &IgnoreRules,
        sink: &mut Sink<'_>,
    ) -> io::Result<()> {
        let top = self.node()?;
        let mut packer = Packer::new(sink);
        if !top.is_dir() && excluded.excludes(self.name.as_os_str().as_bytes())? {
            return Ok(());
        }
        excluded.walk(&top, &mut |path, node| {
            packer.add(&join(name.as_os_str().as_bytes(), path), node)
        })
    }
}

/// Returns a digest of the names, content, owners, modes and attributes. Modification times are
/// included only if they are the same on every machine.
pub(crate) fn digest(
    sources: &[CopySource],
    excluded: &IgnoreRules,
    cancel: &CancellationToken,
) -> io::Result<Digest> {
    let mut tar = TarWriter(Hasher::new(Algorithm::Sha256));
    for source in sources {
        let mut sink = |entry: Entry, data: &mut dyn BufRead| {
            let mtime = if source.has_lasting_time { entry.mtime } else { (0, 0) };
            tar.put(Entry { mtime, ..entry }, data)
        };
        source.pack(&source.name, excluded, &mut cancellable(cancel, &mut sink))?;
    }
    Ok(tar.0.finish())
}
