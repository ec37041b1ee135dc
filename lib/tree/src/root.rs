//! A directory that no path can escape: `..`, absolute paths and symbolic links all resolve inside
//! it.

use super::names::normal;
use super::walk::Node;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

/// Maximum number of missing components and dangling links when creating a path.
const CREATE_STEPS_MAX: u32 = 512;
/// The kernel's own limit for the links in one path.
const LINKS_MAX: u32 = 40;

/// An open root directory.
#[derive(Debug)]
pub struct Root {
    fd: OwnedFd,
}

impl Root {
    /// Uses an open directory as the root.
    pub fn from_fd(fd: OwnedFd) -> Self {
        Self { fd }
    }

    /// Opens a directory of the host as the root.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(Self { fd: nix::fcntl::open(path, flags, Mode::empty())? })
    }

    /// The root directory itself.
    pub fn top(&self) -> io::Result<Node> {
        Node::new(self.fd.try_clone()?)
    }

    /// The file at `path`, which may be a symbolic link.
    pub fn node(&self, path: &Path) -> io::Result<Node> {
        Node::new(self.open_inside(path, OFlag::O_PATH | OFlag::O_NOFOLLOW, Mode::empty())?)
    }

    /// The file that `path` leads to; `None` if there is none.
    pub fn follow(&self, path: &Path) -> io::Result<Option<Node>> {
        match self.open_inside(path, OFlag::O_PATH, Mode::empty()) {
            Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => {
                Ok(None)
            }
            opened => Node::new(opened?).map(Some),
        }
    }

    /// Reads up to `bytes_max` bytes of a regular file. Returns `None` if `path` resolves to
    /// anything else.
    pub fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(node) = self.follow(path)?.filter(Node::is_file) else { return Ok(None) };
        let mut bytes = Vec::new();
        node.open()?.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// Removes a file, or a directory with its content. A link at the end of `path` is not
    /// followed.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
        self.follow(parent)?
            .map_or(Ok(()), |parent| super::remove::remove_tree(&parent.by_descriptor().join(name)))
    }

    /// Returns the absolute form of `path` with all links resolved. The result may be stale, since
    /// the tree can change at any time.
    pub fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        let mut real = PathBuf::from("/");
        let mut links = 0;
        let mut ahead: Vec<_> = path.iter().rev().map(OsStr::to_owned).collect();
        while let Some(name) = ahead.pop() {
            let next = normal(&real.join(name));
            match self.node(&next).and_then(|node| Ok(readlinkat(&node.fd, "")?)) {
                Ok(_) if links == LINKS_MAX => return Err(Errno::ELOOP.into()),
                Ok(target) => {
                    links += 1;
                    ahead.extend(Path::new(&target).iter().rev().map(OsStr::to_owned));
                }
                Err(_) => real = next,
            }
        }
        Ok(real)
    }

    /// Opens a path inside the root. Links are resolved inside the root too.
    pub fn open_inside(&self, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .mode(mode)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        loop {
            // EAGAIN: something was renamed meanwhile, and the kernel could not verify that the
            // path stayed inside.
            match openat2(self.fd.as_fd(), path, how) {
                Err(Errno::EAGAIN | Errno::EINTR) => {}
                other => return other.map_err(io::Error::from),
            }
        }
    }

    /// Opens a path with `O_PATH`. If it is missing, it is created with its parents, as a directory
    /// or an empty file. For a dangling link, the target is created inside the root.
    pub fn open_or_create(&self, path: &Path, is_dir: bool) -> io::Result<OwnedFd> {
        self.create_missing(path, is_dir, &mut 0)
    }

    fn create_missing(&self, path: &Path, is_dir: bool, steps: &mut u32) -> io::Result<OwnedFd> {
        let open = || self.open_inside(path, OFlag::O_PATH, Mode::empty());
        match open() {
            Err(err) if err.kind() == io::ErrorKind::NotFound => *steps += 1,
            other => return other,
        }
        if *steps > CREATE_STEPS_MAX {
            return Err(Errno::ENAMETOOLONG.into());
        }
        let above = path.parent().ok_or(Errno::ENOENT)?;
        let parent = self.create_missing(above, true, steps)?;
        let Some(name) = path.file_name() else {
            return open();
        };
        let created = match readlinkat(&parent, name) {
            Ok(target) => return self.create_missing(&above.join(target), is_dir, steps),
            Err(_) if is_dir => mkdirat(&parent, name, Mode::from_bits_truncate(0o755)),
            Err(_) => mknodat(&parent, name, SFlag::S_IFREG, Mode::from_bits_truncate(0o644), 0),
        };
        match created {
            Ok(()) | Err(Errno::EEXIST) => open(),
            Err(errno) => Err(errno.into()),
        }
    }
}
