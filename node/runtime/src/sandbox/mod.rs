//! Confines a helper process of the node that handles hostile input, such as the proxy, restic or
//! `btrfs receive`.
//!
//! A [`Sandbox`] is a list of restrictions, and applies only those that it lists. All allocation
//! happens while it is built. Entering it only makes system calls, so a child process can do that
//! between fork and exec.
//!
//! Containers don't use this module. Their confinement follows the OCI specification.

mod root;

pub use nix::sys::resource::Resource;
pub use oci_spec::runtime::Capability;
pub use root::{Bind, Root};

use crate::capabilities;
use crate::seccomp::Filter;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::resource::setrlimit;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::{self, Gid, Pid, Uid};
use root::RootError;
use shoal_model::task::priority::Priority;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The restrictions of one process. The order in which they are added does not matter, except among
/// filters.
///
/// This type does not implement `Debug`, because the files in its root may contain credentials.
#[derive(Default)]
#[must_use = "a sandbox does nothing until it is entered"]
pub struct Sandbox {
    hostname: Option<String>,
    oom_score: Option<String>,
    view: View,
    limits: Vec<(Resource, u64)>,
    /// One bit for each capability that stays in the bounding set.
    capabilities: Option<u64>,
    user_id: Option<u32>,
    closes_inherited_files: bool,
    parent: Option<Pid>,
    filters: Vec<Filter>,
}

/// The process's view of the file system.
#[derive(Default)]
enum View {
    #[default]
    Host,
    WorkingDirectory,
    Own(Root),
}

/// Why a sandbox could not be entered. Creating this error does not allocate.
enum EnterError<'a> {
    System(io::Error),
    Root(RootError<'a>),
    StillPrivileged,
}

impl Sandbox {
    /// A sandbox without any restriction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Restricts the process to the files of `root`, in a mount namespace of its own.
    pub fn root(self, root: Root) -> Self {
        Self { view: View::Own(root), ..self }
    }

    /// Chroots the process into its working directory. A process that keeps `CAP_SYS_CHROOT` could
    /// escape.
    pub fn root_in_working_directory(self) -> Self {
        Self { view: View::WorkingDirectory, ..self }
    }

    /// Gives the process a host name of its own.
    pub fn hostname(self, name: &str) -> Self {
        Self { hostname: Some(name.to_owned()), ..self }
    }

    /// Makes the child the first to be killed when memory runs out. It would otherwise inherit the
    /// daemon's OOM score, and be the last. This is only for [`Self::confine`].
    pub fn chore(self) -> Self {
        Self { oom_score: Some(crate::oom_score::of(Priority::Chore).to_string()), ..self }
    }

    /// Sets both the soft and the hard limit of a resource.
    pub fn limit(mut self, resource: Resource, max: u64) -> Self {
        self.limits.push((resource, max));
        self
    }

    /// Limits the programs that the process executes to these capabilities.
    pub fn capabilities(self, kept: &[Capability]) -> Self {
        let kept = kept.iter().copied().collect();
        Self { capabilities: Some(capabilities::bits(Some(&kept))), ..self }
    }

    /// Runs the process with `id` as its user and its only group, and without capabilities. Other
    /// processes of that user can't read its memory.
    pub fn user(self, id: u32) -> Self {
        Self { user_id: Some(id), ..self }
    }

    /// Passes only the standard streams to the program, because the daemon may have inherited
    /// arbitrary open files from the process that started it.
    pub fn without_inherited_files(self) -> Self {
        Self { closes_inherited_files: true, ..self }
    }

    /// Has the kernel kill the child when the thread that starts it ends. This is only for
    /// [`Self::confine`].
    pub fn ends_with_parent(self) -> Self {
        Self { parent: Some(unistd::getpid()), ..self }
    }

    /// Adds a filter for system calls, and keeps programs from gaining privileges. Filters are
    /// loaded last, in the order in which they were added.
    pub fn filter(mut self, filter: Filter) -> Self {
        self.filters.push(filter);
        self
    }

    /// Permanently confines the calling thread and its future children. Resource limits and the
    /// user apply to the whole process.
    ///
    /// # Errors
    /// A restriction could not be applied. The thread is then only partly confined, and must not
    /// continue its work.
    pub fn enter(&self) -> io::Result<()> {
        self.apply().map_err(|err| match err {
            EnterError::System(err) => err,
            EnterError::Root(err) => err.described(),
            EnterError::StillPrivileged => {
                io::Error::other("the process has kept its capabilities")
            }
        })
    }

    /// Makes the child of `command` enter the sandbox before it executes its program. If it can't,
    /// the spawn fails.
    pub fn confine(self, command: &mut Command) {
        let enter = move || {
            self.apply().map_err(|err| match err {
                EnterError::System(err) => err,
                EnterError::Root(err) => err.errno.into(),
                EnterError::StillPrivileged => Errno::EPERM.into(),
            })
        };
        // SAFETY: the closure only makes system calls, with values that were allocated before the
        // fork.
        unsafe { command.pre_exec(enter) };
    }

    /// Applies the restrictions in a fixed order, because each step needs privileges that a later
    /// one takes away. No step may allocate or take a lock.
    fn apply(&self) -> Result<(), EnterError<'_>> {
        if let Some(score) = &self.oom_score {
            let file = open(c"/proc/self/oom_score_adj", OFlag::O_WRONLY, Mode::empty())?;
            unistd::write(&file, score.as_bytes())?;
        }
        if let Some(name) = &self.hostname {
            unshare(CloneFlags::CLONE_NEWUTS)?;
            unistd::sethostname(name)?;
        }
        match &self.view {
            View::Host => {}
            View::WorkingDirectory => {
                unistd::chroot(c".")?;
                unistd::chdir(c"/")?;
            }
            View::Own(root) => root.enter().map_err(EnterError::Root)?,
        }
        for &(resource, max) in &self.limits {
            setrlimit(resource, max, max)?;
        }
        if let Some(kept) = self.capabilities {
            capabilities::limit_bounding(kept)?;
        }
        if let Some(id) = self.user_id {
            become_user(id)?;
        }
        if self.closes_inherited_files {
            close_files_on_exec()?;
        }
        // The parent-death signal is set after the change of user, which would clear it.
        if let Some(parent) = self.parent {
            prctl::set_pdeathsig(Signal::SIGKILL)?;
            if unistd::getppid() != parent {
                return Err(Errno::ESRCH.into());
            }
        }
        if !self.filters.is_empty() {
            prctl::set_no_new_privs()?;
        }
        self.filters.iter().try_for_each(Filter::load).map_err(EnterError::System)
    }
}

impl From<Errno> for EnterError<'_> {
    fn from(errno: Errno) -> Self {
        Self::System(errno.into())
    }
}

fn become_user(id: u32) -> Result<(), EnterError<'static>> {
    let user = Uid::from_raw(id);
    let group = Gid::from_raw(id);
    unistd::setgroups(&[])?;
    unistd::setresgid(group, group, group)?;
    // The kernel drops all capabilities once none of the three user ids is root's.
    unistd::setresuid(user, user, user)?;
    if unistd::setresuid(Uid::from_raw(0), user, user).is_ok() {
        return Err(EnterError::StillPrivileged);
    }
    Ok(prctl::set_dumpable(false)?)
}

fn close_files_on_exec() -> nix::Result<()> {
    // SAFETY: the call takes integers, and closes nothing before the program starts.
    let result =
        unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    Errno::result(result).map(drop)
}
