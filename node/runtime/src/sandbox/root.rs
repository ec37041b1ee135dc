//! The root of a sandbox: a read-only tmpfs that holds only the paths which the process needs.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::{chdir, mkdir, pivot_root, write};
use std::ffi::{CStr, CString, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The new root is assembled on top of this directory, which exists on every machine and is never
/// the source of a bind mount.
const STAGING_DIRECTORY: &CStr = c"/sys";
const NONE: Option<&CStr> = None;
const TMPFS: Option<&CStr> = Some(c"tmpfs");
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(libc::MS_NOSYMFOLLOW);
const REMOUNT: MsFlags = MsFlags::MS_REMOUNT.union(MsFlags::MS_BIND).union(MsFlags::MS_NOSUID);
const SEAL_WAIT_MAX: Duration = Duration::from_secs(30);
const SEAL_PERIOD: Duration = Duration::from_millis(5);
/// The major number of `/dev/null` and `/dev/urandom`.
const MEMORY_DEVICES: u64 = 1;

/// A file or a directory of the host that a sandbox sees. Devices and set-user-ID bits in it have
/// no effect.
#[derive(Debug, Clone)]
#[must_use]
pub struct Bind {
    from: PathBuf,
    to: PathBuf,
    flags: MsFlags,
    pinned: Vec<OsString>,
}

impl Bind {
    /// Bind-mounts `from` read-only at the path `to` inside the sandbox.
    pub fn new(from: impl Into<PathBuf>, to: &str) -> Self {
        let flags = MsFlags::MS_NODEV | MsFlags::MS_RDONLY;
        Self { from: from.into(), to: to.into(), flags, pinned: Vec::new() }
    }

    /// Sets whether the process may write to the bind mount.
    pub fn writable(mut self, is_writable: bool) -> Self {
        self.flags.set(MsFlags::MS_RDONLY, !is_writable);
        self
    }

    /// Keeps symbolic links in the bind mount from being followed. This is needed if the links were
    /// created by a task or came from a repository.
    pub fn without_symlinks(self) -> Self {
        Self { flags: self.flags | MS_NOSYMFOLLOW, ..self }
    }

    /// Keeps programs in the bind mount from being executed.
    pub fn without_programs(self) -> Self {
        Self { flags: self.flags | MsFlags::MS_NOEXEC, ..self }
    }

    /// Prevents the entries with these `names` in the bind-mounted directory from being renamed or
    /// removed.
    pub fn pinning(self, names: impl IntoIterator<Item = OsString>) -> Self {
        Self { pinned: names.into_iter().collect(), ..self }
    }
}

/// The files that a sandbox sees. It starts empty, with no devices and no `/proc`, whose links
/// would lead to other processes' roots.
#[derive(Default)]
pub struct Root {
    steps: Vec<Step>,
}

/// One change to the new root. Paths inside are relative to it.
enum Step {
    /// Creates a directory, unless it exists already.
    Directory(CString),
    File {
        path: CString,
        content: Vec<u8>,
    },
    Device {
        path: CString,
        minor: u64,
    },
    Tmpfs {
        path: CString,
        options: CString,
    },
    Bind {
        from: CString,
        to: CString,
        flags: MsFlags,
        pinned: Vec<CString>,
    },
}

/// Why a root could not be entered. Creating this error does not allocate.
pub(super) struct RootError<'a> {
    pub(super) errno: Errno,
    /// The host path, if a bind mount has failed.
    from: Option<&'a CStr>,
}

impl Root {
    /// An empty root.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a bind mount of a host path. This accesses the path, so it may block.
    ///
    /// # Errors
    /// The path does not exist, or has a zero byte.
    pub fn bind(&mut self, bind: &Bind) -> io::Result<()> {
        let metadata = bind.from.metadata().map_err(|err| about(&bind.from, &err))?;
        let to = self.place(&bind.to)?;
        self.steps.push(if metadata.is_dir() {
            Step::Directory(to.clone())
        } else {
            Step::File { path: to.clone(), content: Vec::new() }
        });
        let pinned = bind.pinned.iter().map(|name| inside(&bind.to.join(name)));
        let pinned = pinned.collect::<io::Result<_>>()?;
        let from = CString::new(bind.from.as_os_str().as_bytes())?;
        self.steps.push(Step::Bind { from, to, flags: bind.flags, pinned });
        Ok(())
    }

    /// Adds those of the `paths` that the host has, read-only and each at its own path.
    ///
    /// # Errors
    /// As [`Self::bind`].
    pub fn bind_existing(&mut self, paths: &[&str]) -> io::Result<()> {
        let mut existing = paths.iter().filter(|path| Path::new(path).exists());
        existing.try_for_each(|path| self.bind(&Bind::new(path, path)))
    }

    /// Adds a file that only root may read. It is in memory, where no process outside of the
    /// sandbox sees it.
    ///
    /// # Errors
    /// The path has a zero byte.
    pub fn file(&mut self, path: &str, content: &[u8]) -> io::Result<()> {
        let path = self.place(Path::new(path))?;
        self.steps.push(Step::File { path, content: content.to_vec() });
        Ok(())
    }

    /// Adds an empty, writable directory that holds at most `bytes_max` in memory.
    ///
    /// # Errors
    /// The path has a zero byte.
    pub fn scratch_directory(&mut self, path: &str, bytes_max: u64) -> io::Result<()> {
        let path = self.place(Path::new(path))?;
        let options = CString::new(format!("size={bytes_max}"))?;
        self.steps.extend([Step::Directory(path.clone()), Step::Tmpfs { path, options }]);
        Ok(())
    }

    /// Adds `/dev/null` and `/dev/urandom`.
    pub fn basic_devices(&mut self) {
        self.steps.extend([
            Step::Directory(c"dev".into()),
            Step::Device { path: c"dev/null".into(), minor: 3 },
            Step::Device { path: c"dev/urandom".into(), minor: 9 },
        ]);
    }

    /// Adds the parent directories of `path`, and returns `path` relative to the new root.
    fn place(&mut self, path: &Path) -> io::Result<CString> {
        let parents = path.ancestors().skip(1).filter(|parent| parent.file_name().is_some());
        for parent in Vec::from_iter(parents).into_iter().rev() {
            self.steps.push(Step::Directory(inside(parent)?));
        }
        inside(path)
    }

    /// Moves the calling thread into the root. It only makes system calls.
    pub(super) fn enter(&self) -> Result<(), RootError<'_>> {
        unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS)?;
        mount(NONE, c"/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
        mount(TMPFS, STAGING_DIRECTORY, TMPFS, MsFlags::MS_NOSUID, Some(c"mode=700"))?;
        chdir(STAGING_DIRECTORY)?;
        for step in &self.steps {
            step.apply().map_err(|errno| RootError { errno, from: step.host_path() })?;
        }
        self.seal()?;
        // The old root is unmounted, because a copy of the host's mounts would keep the file
        // systems of containers busy.
        pivot_root(c".", c".")?;
        umount2(c".", MntFlags::MNT_DETACH)?;
        Ok(chdir(c"/")?)
    }

    /// Makes the mount of the working directory read-only.
    ///
    /// The remount is retried, because the kernel refuses it while a file on the mount is open for
    /// writing. A child that another thread has forked in the meantime holds a copy of such a
    /// descriptor until it executes its program.
    fn seal(&self) -> nix::Result<()> {
        let has_devices = self.steps.iter().any(|step| matches!(step, Step::Device { .. }));
        let mut flags = REMOUNT | MsFlags::MS_RDONLY;
        flags.set(MsFlags::MS_NODEV, !has_devices);
        let deadline = Instant::now() + SEAL_WAIT_MAX;
        loop {
            match mount(NONE, c".", NONE, flags, NONE) {
                Err(Errno::EBUSY) if Instant::now() < deadline => std::thread::sleep(SEAL_PERIOD),
                outcome => return outcome,
            }
        }
    }
}

impl Step {
    fn apply(&self) -> nix::Result<()> {
        let private = Mode::S_IRUSR | Mode::S_IWUSR;
        match self {
            Self::Directory(path) => match mkdir(path.as_c_str(), Mode::from_bits_retain(0o755)) {
                Err(Errno::EEXIST) => Ok(()),
                outcome => outcome,
            },
            Self::File { path, content } => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let file = open(path.as_c_str(), flags, private)?;
                let mut rest = content.as_slice();
                while !rest.is_empty() {
                    rest = &rest[write(&file, rest)?..];
                }
                Ok(())
            }
            Self::Device { path, minor } => {
                mknod(path.as_c_str(), SFlag::S_IFCHR, private, makedev(MEMORY_DEVICES, *minor))
            }
            Self::Tmpfs { path, options } => {
                let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
                mount(TMPFS, path.as_c_str(), TMPFS, flags, Some(options.as_c_str()))
            }
            Self::Bind { from, to, flags, pinned } => {
                let bind =
                    |from: &CStr, to: &CStr| mount(Some(from), to, NONE, MsFlags::MS_BIND, NONE);
                bind(from, to)?;
                // Entries are pinned by mounting over them, since a mount point can't be renamed or
                // removed. A second bind mount then hides these mounts, because kernels before 5.18
                // refuse to clone data from one mount to another.
                if !pinned.is_empty() {
                    pinned.iter().try_for_each(|entry| bind(entry, entry))?;
                    bind(from, to)?;
                }
                mount(NONE, to.as_c_str(), NONE, REMOUNT | *flags, NONE)
            }
        }
    }

    fn host_path(&self) -> Option<&CStr> {
        if let Self::Bind { from, .. } = self { Some(from) } else { None }
    }
}

impl RootError<'_> {
    /// Converts this to an `io::Error` that includes the host path, if there is one.
    pub(super) fn described(&self) -> io::Error {
        let err = io::Error::from(self.errno);
        match self.from {
            Some(from) => about(Path::new(&*from.to_string_lossy()), &err),
            None => err,
        }
    }
}

impl From<Errno> for RootError<'_> {
    fn from(errno: Errno) -> Self {
        Self { errno, from: None }
    }
}

fn inside(path: &Path) -> io::Result<CString> {
    let relative = path.strip_prefix("/").unwrap_or(path);
    Ok(CString::new(relative.as_os_str().as_bytes())?)
}

fn about(path: &Path, err: &io::Error) -> io::Error {
    io::Error::new(err.kind(), format!("`{}`: {err}", path.display()))
}
