//! Reads the user's own trees, such as a build's context, with calls that Linux and macOS both
//! have.
//!
//! The content is untrusted, so no path or link can escape the [`Root`]. However, each name is
//! looked up twice, so a process that changes the tree in between could trick this code into
//! opening a device. A server therefore never uses this module.

use super::names::join;
use super::pack::{TreeNode, Visit, entry_of, kind_of, one_deeper};
use super::tarball::{Entry, Kind};
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, fstat, fstatat};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Linux's limit for the links in one path.
const LINKS_MAX: u32 = 40;

/// An open directory that no path can escape: `..`, absolute paths and symbolic links all resolve
/// inside it.
#[derive(Debug)]
pub struct Root(Arc<OwnedFd>);

impl Root {
    /// Opens the directory that `path` leads to.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(Self(Arc::new(nix::fcntl::open(path, flags, Mode::empty())?)))
    }

    /// The root directory itself.
    pub fn top(&self) -> io::Result<Node> {
        Node::inside(&self.0, OsStr::new("."))
    }

    /// The file at `path`, which may be a symbolic link.
    pub fn node(&self, path: &Path) -> io::Result<Node> {
        self.resolve(path, false)
    }

    /// The file that `path` leads to; `None` if there is none.
    pub fn follow(&self, path: &Path) -> io::Result<Option<Node>> {
        unless_missing(self.resolve(path, true))
    }

    /// Reads up to `bytes_max` bytes of a regular file. Returns `None` if `path` resolves to
    /// anything else.
    pub fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(node) = self.follow(path)?.filter(Node::is_file) else { return Ok(None) };
        let mut bytes = Vec::new();
        node.open()?.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// Resolves `path` one plain component at a time, so that the kernel never follows a link or
    /// `..` itself.
    fn resolve(&self, path: &Path, follows_last: bool) -> io::Result<Node> {
        let mut entered: Vec<Arc<OwnedFd>> = Vec::new();
        let mut ahead: Vec<_> = path.iter().rev().map(OsStr::to_owned).collect();
        let mut links = 0;
        while let Some(name) = ahead.pop() {
            let node = match name.as_bytes() {
                b"/" => {
                    entered.clear();
                    continue;
                }
                b".." => {
                    entered.pop();
                    continue;
                }
                b"." => continue,
                _ => Node::inside(entered.last().unwrap_or(&self.0), &name)?,
            };
            match node.kind() {
                Some(Kind::Symlink) if follows_last || !ahead.is_empty() => {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(Errno::ELOOP.into());
                    }
                    let target = node.link_target()?;
                    let target = Path::new(OsStr::from_bytes(&target));
                    ahead.extend(target.iter().rev().map(OsStr::to_owned));
                }
                _ if ahead.is_empty() => return Ok(node),
                Some(Kind::Directory) => entered.push(Arc::new(node.open()?.into())),
                _ => return Err(Errno::ENOTDIR.into()),
            }
        }
        Node::inside(entered.last().unwrap_or(&self.0), OsStr::new("."))
    }
}

/// A file of any kind, known by its name in an open directory.
#[derive(Debug, Clone)]
pub struct Node {
    /// The parent directory. `None` means the working directory.
    dir: Option<Arc<OwnedFd>>,
    name: PathBuf,
    pub stat: FileStat,
}

impl Node {
    /// The file that the user has named. A symbolic link at the end of `path` is not followed.
    pub fn at(path: &Path) -> io::Result<Self> {
        let stat = fstatat(AT_FDCWD, path, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        Ok(Self { dir: None, name: path.to_owned(), stat })
    }

    fn inside(dir: &Arc<OwnedFd>, name: &OsStr) -> io::Result<Self> {
        let stat = fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        Ok(Self { dir: Some(Arc::clone(dir)), name: name.into(), stat })
    }

    fn dir(&self) -> BorrowedFd<'_> {
        self.dir.as_ref().map_or(AT_FDCWD, |dir| dir.as_fd())
    }

    /// Returns the file type, or `None` for a socket, which archives can't store.
    pub fn kind(&self) -> Option<Kind> {
        kind_of(&self.stat)
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.kind() == Some(Kind::Directory)
    }

    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.kind() == Some(Kind::File)
    }

    /// Returns the node's metadata and, for a regular file, the open file.
    pub fn entry(&self, path: &[u8]) -> io::Result<(Entry, Option<File>)> {
        entry_of(self, path)
    }

    fn walk_from(&self, path: &[u8], depth: usize, visit: &mut Visit<'_, Self>) -> io::Result<()> {
        if !visit(path, self)? || !self.is_dir() {
            return Ok(());
        }
        let dir = Arc::new(OwnedFd::from(self.open()?));
        for name in sorted_names(&dir)? {
            if let Some(child) = unless_missing(Self::inside(&dir, OsStr::from_bytes(&name)))? {
                child.walk_from(&join(path, &name), one_deeper(depth)?, visit)?;
            }
        }
        Ok(())
    }
}

impl TreeNode for Node {
    fn stat(&self) -> &FileStat {
        &self.stat
    }

    fn open(&self) -> io::Result<File> {
        if !self.is_file() && !self.is_dir() {
            return Err(Errno::EINVAL.into());
        }
        let harmless = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
        let file = openat(self.dir(), &self.name, OFlag::O_RDONLY | harmless, Mode::empty())?;
        let now = fstat(&file)?;
        // Check that the file was not replaced since its lookup, as editors do when they save.
        // Using the size from the earlier lookup would truncate the new file.
        let is_same = kind_of(&now) == self.kind()
            && (self.is_dir()
                || now.st_ino == self.stat.st_ino
                || now.st_size == self.stat.st_size);
        if !is_same {
            return Err(io::Error::other("it was replaced while it was read"));
        }
        Ok(file.into())
    }

    fn link_target(&self) -> io::Result<Vec<u8>> {
        Ok(readlinkat(self.dir(), &self.name)?.into_vec())
    }

    fn try_clone(&self) -> io::Result<Self> {
        Ok(self.clone())
    }

    fn walk(&self, visit: &mut Visit<'_, Self>) -> io::Result<()> {
        self.walk_from(b"", 0, visit)
    }
}

fn sorted_names(dir: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::from_fd(dir.try_clone()?)? {
        names.push(entry?.file_name().to_bytes().to_vec());
    }
    names.retain(|name| name != b"." && name != b"..");
    names.sort();
    Ok(names)
}

fn unless_missing(found: io::Result<Node>) -> io::Result<Option<Node>> {
    match found {
        Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => Ok(None),
        found => found.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack::Packer;
    use crate::write::TarWriter;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// Creates a test tree rooted at the directory `in`, next to a file outside the root that must
    /// never be read.
    fn tree() -> (tempfile::TempDir, Root) {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("in");
        fs::create_dir_all(inner.join("a/b")).unwrap();
        fs::write(dir.path().join("key"), "outside").unwrap();
        fs::write(inner.join("key"), "inside").unwrap();
        fs::write(inner.join("a/b/file"), "deep").unwrap();
        fs::hard_link(inner.join("key"), inner.join("twin")).unwrap();
        nix::unistd::mkfifo(&inner.join("pipe"), Mode::S_IRWXU).unwrap();
        symlink(dir.path().join("key"), inner.join("host")).unwrap();
        for (target, name) in [("..", "up"), ("/key", "a/absolute"), ("a/b", "b"), ("loop", "loop")]
        {
            symlink(target, inner.join(name)).unwrap();
        }
        (dir, Root::open(&inner).unwrap())
    }

    fn archive(top: &impl TreeNode) -> Vec<u8> {
        let mut tar = TarWriter(Vec::new());
        let mut sink = |entry, data: &mut dyn io::BufRead| tar.put(entry, data);
        let mut packer = Packer::new(&mut sink);
        top.walk(&mut |path, node| packer.add(&join(b"top", path), node).map(|()| true)).unwrap();
        tar.0
    }

    #[test]
    fn no_path_and_no_link_leaves_the_root() {
        let (_dir, root) = tree();
        let read = |path: &str| root.read(Path::new(path), 100);
        for path in ["key", "/key", "../key", "up/key", "up/up/key", "a/absolute", "b/../../key"] {
            assert_eq!(read(path).unwrap().unwrap(), b"inside", "{path}");
        }
        assert_eq!(read("b/file").unwrap().unwrap(), b"deep");
        for path in ["host", "pipe", "a", "key/below", "missing", ""] {
            assert_eq!(read(path).unwrap(), None, "{path}");
        }
        assert_eq!(read("loop").unwrap_err().raw_os_error(), Some(libc::ELOOP));
        assert_eq!(root.node(Path::new("up/host")).unwrap().kind(), Some(Kind::Symlink));
    }

    #[test]
    fn a_file_that_was_replaced_is_not_read() {
        let (dir, root) = tree();
        let found = root.node(Path::new("key")).unwrap();
        let path = dir.path().join("in/key");
        fs::rename(dir.path().join("in/host"), &path).unwrap();
        found.open().unwrap_err();
        fs::rename(dir.path().join("in/pipe"), &path).unwrap();
        found.open().unwrap_err();
        fs::rename(dir.path().join("in/a/b/file"), &path).unwrap();
        found.open().unwrap_err();
    }

    #[test]
    fn an_archive_has_the_links_but_not_what_they_lead_to() {
        let (_dir, root) = tree();
        let text = String::from_utf8_lossy(&archive(&root.top().unwrap())).into_owned();
        assert!(text.contains("top/host") && text.contains("deep"));
        assert!(!text.contains("outside") && !text.contains("top/up/"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_client_packs_the_same_bytes_as_a_server() {
        let (dir, root) = tree();
        let inner = dir.path().join("in");
        File::create(inner.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        let of_server = archive(&crate::root::Root::open(&inner).unwrap().top().unwrap());
        assert!(archive(&root.top().unwrap()) == of_server);
        assert!(archive(&Node::at(&inner).unwrap()) == of_server);
    }
}
