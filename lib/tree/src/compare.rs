//! Finds the changes that an overlay's upper directory, or a whole tree, makes to the layers below
//! it.

use super::confined::is_whiteout;
use super::names::join;
use super::names::path_of;
use super::pack::Packer;
use super::root::Root;
use super::tarball::{Entry, Kind, Sink};
use super::unpack::split_last;
use super::walk::Node;
use super::xattr::{OPAQUE_XATTR, get_xattr, portable};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The kind of change to a path. The numbers are those of Docker's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Modified = 0,
    Added = 1,
    Deleted = 2,
}

/// Two states of a tree.
pub struct Comparison {
    pub old: Root,
    /// The upper directory of an overlay on `old`. Without one, all of the new tree is searched.
    pub upper: Option<PathBuf>,
    /// Mounts the new tree. If `upper` is set, this is needed only where overlayfs left content in
    /// a lower layer.
    pub new: Box<dyn Fn() -> io::Result<Root> + Send>,
    /// Absolute paths that the runtime creates for its own use. They don't count as changes while
    /// they are empty.
    pub stubs: Vec<PathBuf>,
}

/// A callback that receives each change and the new file, parent directories first.
type Report<'a> = dyn FnMut(&[u8], Change, Option<&Node>) -> io::Result<()> + 'a;

impl Comparison {
    /// Reports the changes in a fixed order. Below a deleted directory nothing is reported.
    pub fn changes(&self, report: &mut Report<'_>) -> io::Result<()> {
        let mut search = Search { of: self, new: None, report, waiting: Vec::new() };
        let top = match &self.upper {
            Some(upper) => Root::open(upper)?.top()?,
            None => search.in_new_tree(b"")?,
        };
        search.directory(b"", &top, Some(&self.old.top()?), self.upper.is_none())?;
        // A container's directory is renamed before its files are removed. So if the directory
        // still exists, no file was missed because of a concurrent removal.
        if self.upper.as_deref().is_none_or(Path::exists) {
            Ok(())
        } else {
            Err(io::Error::other("the container was removed meanwhile"))
        }
    }

    /// Sends the changes to `sink` as layer entries.
    pub fn pack_layer(&self, sink: &mut Sink<'_>) -> io::Result<()> {
        let mut packer = Packer::new(sink);
        self.changes(&mut |path, _, node| {
            let (dir, name) = split_last(path);
            match node {
                Some(node) => packer.add(path, node),
                None => packer.add_empty(Entry::new(
                    join(dir, &[b".wh.", name].concat()),
                    Kind::File,
                    0,
                )),
            }
        })
    }

    /// Sends all entries of the new tree to `sink`. A running container's upper directory must not
    /// be mounted a second time, so it is merged with the lower layers here.
    pub fn pack_whole(&self, sink: &mut Sink<'_>) -> io::Result<()> {
        let mut packer = Packer::new(sink);
        let mut directories = BTreeSet::new();
        let mut covered = BTreeSet::new();
        self.changes(&mut |path, change, node| {
            if change != Change::Added {
                let set =
                    if node.is_some_and(Node::is_dir) { &mut directories } else { &mut covered };
                set.insert(path.to_vec());
            }
            node.map_or(Ok(()), |node| packer.add(path, node))
        })?;
        self.old.top()?.walk(&mut |path, node| {
            let shows = !covered.contains(path);
            if shows && !path.is_empty() && !directories.contains(path) {
                packer.add(path, node)?;
            }
            Ok(shows)
        })
    }
}

struct Search<'a> {
    of: &'a Comparison,
    new: Option<Root>,
    report: &'a mut Report<'a>,
    /// Ancestor directories that are reported only if something below them is reported.
    waiting: Vec<(Vec<u8>, Change, Node)>,
}

impl Search<'_> {
    /// Compares one directory. If `whole` is set, names that are missing from `new` count as
    /// deleted.
    fn directory(
        &mut self,
        dir: &[u8],
        new: &Node,
        old: Option<&Node>,
        whole: bool,
    ) -> io::Result<()> {
        let mut names = new.names()?;
        if let Some(old) = old.filter(|_| whole) {
            names.extend(old.names()?);
            names.sort();
            names.dedup();
        }
        for name in names {
            let path = join(dir, &name);
            let before = old.map(|old| old.child(&name)).transpose()?.flatten();
            match new.child(&name)?.filter(|node| !is_whiteout(&node.stat)) {
                Some(node) => self.file(&path, node, before.as_ref(), whole)?,
                None if before.is_some() => self.found(&path, Change::Deleted, None)?,
                None => {}
            }
        }
        Ok(())
    }

    fn file(
        &mut self,
        path: &[u8],
        mut new: Node,
        old: Option<&Node>,
        mut whole: bool,
    ) -> io::Result<()> {
        if new.is_dir() || new.is_file() {
            let file = new.open()?;
            whole |= get_xattr(&file, OPAQUE_XATTR)?.is_some_and(|value| value == b"y");
            // With `redirect_dir` or `metacopy`, overlayfs renames directories and changes owners
            // without copying the content to the upper directory.
            let mark: &[u8] = if new.is_dir() {
                b"trusted.overlay.redirect"
            } else {
                b"trusted.overlay.metacopy"
            };
            if get_xattr(&file, mark)?.is_some() {
                (new, whole) = (self.in_new_tree(path)?, true);
            }
        }
        let change = if old.is_some() { Change::Modified } else { Change::Added };
        let absolute = Path::new("/").join(path_of(path));
        if !new.is_dir() {
            let identity =
                |node: &Node| (node.stat.st_ino, node.stat.st_ctime, node.stat.st_ctime_nsec);
            let is_stub =
                self.of.stubs.contains(&absolute) && new.is_file() && new.stat.st_size == 0;
            if is_stub || old.is_some_and(|old| identity(old) == identity(&new)) {
                return Ok(());
            }
            return self.found(path, change, Some(&new));
        }
        let has_stub = self.of.stubs.iter().any(|stub| stub.starts_with(&absolute));
        let is_plain = match old {
            Some(old) => {
                same_access(old, &new)? && (has_stub || old.stat.st_mtime == new.stat.st_mtime)
            }
            None => has_stub && new.stat.st_uid == 0,
        };
        if is_plain {
            self.waiting.push((path.to_vec(), change, Node::new(new.fd.try_clone()?)?))
        } else {
            self.found(path, change, Some(&new))?
        }
        self.directory(path, &new, old.filter(|old| old.is_dir()), whole)?;
        self.waiting.pop();
        Ok(())
    }

    fn found(&mut self, path: &[u8], change: Change, node: Option<&Node>) -> io::Result<()> {
        for (path, change, dir) in self.waiting.drain(..) {
            (self.report)(&path, change, Some(&dir))?;
        }
        (self.report)(path, change, node)
    }

    fn in_new_tree(&mut self, path: &[u8]) -> io::Result<Node> {
        match &mut self.new {
            Some(root) => root,
            empty => empty.insert((self.of.new)()?),
        }
        .node(path_of(path))
    }
}

fn same_access(old: &Node, new: &Node) -> io::Result<bool> {
    let access = |node: &Node| (node.stat.st_mode, node.stat.st_uid, node.stat.st_gid);
    Ok(access(old) == access(new) && portable(&old.open()?)? == portable(&new.open()?)?)
}
