//! Sets up the container's first process: its namespaces, root file system, mounts and kernel
//! settings. The process then executes the container's program.

use super::apparmor::Transition;
use super::hooks::Hooks;
use super::remap::{self, Remap};
use super::sync::{self, ChildSide, Message};
use super::sys::{Cloned, clone_process, setns};
use super::system::SystemMounts;
use super::{Child, ChildStdio, credentials, devices, mounts, program, reaper, rootfs, terminal};
use crate::cgroup::Cgroup;
use crate::seccomp::Program;
use crate::{Failure, ShimSpec, Stage};
use nix::errno::Errno;
use nix::sys::stat::{Mode, umask};
use oci_spec::runtime::{Linux, LinuxNamespaceType, Process, Spec};
use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Everything that the first process needs.
#[derive(Debug)]
pub(crate) struct InitContext<'a> {
    pub(crate) spec: &'a Spec,
    pub(crate) shim: &'a ShimSpec,
    pub(crate) bundle: &'a Path,
    pub(crate) cgroup: &'a Cgroup,
    /// The control group that the process is cloned into, on cgroup v2.
    pub(crate) birth_group: Option<BorrowedFd<'a>>,
    pub(crate) seccomp: Option<&'a Program>,
}

impl InitContext<'_> {
    fn process(&self) -> Result<&Process, Failure> {
        let missing = || Failure::new(Stage::Validate, "process is missing");
        self.spec.process().as_ref().ok_or_else(missing)
    }

    fn linux(&self) -> Result<&Linux, Failure> {
        let missing = || Failure::new(Stage::Validate, "linux is missing");
        self.spec.linux().as_ref().ok_or_else(missing)
    }

    fn root(&self) -> Result<PathBuf, Failure> {
        let missing = || Failure::new(Stage::Validate, "root is missing");
        let root = self.spec.root().as_ref().ok_or_else(missing)?;
        // A relative path is resolved against the bundle. `join` leaves an absolute path unchanged.
        Ok(self.bundle.join(root.path()))
    }
}

/// Returns the `CLONE_NEW*` flag for a kind of namespace.
fn flag(kind: LinuxNamespaceType) -> i32 {
    match kind {
        LinuxNamespaceType::Mount => libc::CLONE_NEWNS,
        LinuxNamespaceType::Cgroup => libc::CLONE_NEWCGROUP,
        LinuxNamespaceType::Uts => libc::CLONE_NEWUTS,
        LinuxNamespaceType::Ipc => libc::CLONE_NEWIPC,
        LinuxNamespaceType::User => libc::CLONE_NEWUSER,
        LinuxNamespaceType::Pid => libc::CLONE_NEWPID,
        LinuxNamespaceType::Network => libc::CLONE_NEWNET,
        LinuxNamespaceType::Time => libc::CLONE_NEWTIME,
    }
}

/// Returns the flags of the namespace kinds that the container creates or joins.
pub(crate) fn own_namespaces(linux: &Linux) -> i32 {
    let kinds = linux.namespaces().iter().flatten();
    kinds.fold(0, |flags, namespace| flags | flag(namespace.typ()))
}

/// Clones the first process. It reports over its socket when it is ready.
pub(crate) fn spawn_init(context: &InitContext<'_>, stdio: ChildStdio) -> Result<Child, Failure> {
    let failed = |what: &str, errno: Errno| Failure::os(Stage::Namespaces, what, errno as i32);
    let linux = context.linux()?;
    let namespaces = linux.namespaces().as_deref().unwrap_or_default();
    let mut fresh = 0;
    let mut back = Vec::new();
    for namespace in namespaces {
        match namespace.path() {
            // The process creates the cgroup namespace itself once it is in its control groups, so
            // that those become the namespace's root.
            None if namespace.typ() == LinuxNamespaceType::Cgroup => {}
            None => fresh |= flag(namespace.typ()) as u64,
            // The shim joins the namespace before it clones, and switches back afterwards. If the
            // clone joined later, it would need privileges over the namespace that a process in a
            // new user namespace lacks.
            Some(path) => {
                back.push(join(namespace.typ(), path)?);
            }
        }
    }
    let (shim_side, child_side) = sync::pair().map_err(|e| failed("create a socket pair", e))?;
    // SAFETY: the shim has one thread.
    let cloned = unsafe { clone_process(fresh, context.birth_group) };
    // Only the shim returns to its own namespaces. The clone stays in the joined ones.
    if !matches!(cloned, Ok(Cloned::Child)) {
        for (own, kind) in &back {
            setns(own.as_fd(), *kind).map_err(|e| failed("return to the host's namespace", e))?;
        }
    }
    match cloned.map_err(|e| failed("clone the container's first process", e))? {
        Cloned::Child => {
            drop(shim_side);
            program::run_child(&child_side, || run(context, stdio, &child_side))
        }
        Cloned::Parent { pid, pidfd } => Ok(Child { pid, pidfd, sync: shim_side }),
    }
}

/// Enters the namespace at `path`, and returns the descriptor and flag needed to switch back to the
/// current one.
fn join(kind: LinuxNamespaceType, path: &Path) -> Result<(OwnedFd, i32), Failure> {
    let failed = |error: &std::io::Error| {
        let what = format!("join the {kind} namespace `{}`", path.display());
        Failure::os(Stage::Namespaces, what, error.raw_os_error().unwrap_or(libc::EIO))
    };
    let name = match kind {
        LinuxNamespaceType::Network => "net",
        LinuxNamespaceType::Pid => "pid",
        LinuxNamespaceType::Uts => "uts",
        LinuxNamespaceType::Ipc => "ipc",
        LinuxNamespaceType::Cgroup => "cgroup",
        LinuxNamespaceType::Mount | LinuxNamespaceType::User | LinuxNamespaceType::Time => {
            return Err(failed(&std::io::ErrorKind::Unsupported.into()));
        }
    };
    let own = File::open(format!("/proc/self/ns/{name}")).map_err(|e| failed(&e))?;
    let target = File::open(path).map_err(|e| failed(&e))?;
    setns(target.as_fd(), flag(kind)).map_err(|errno| failed(&errno.into()))?;
    Ok((own.into(), flag(kind)))
}

/// Sets up the container and executes its program. Runs in the cloned process.
fn run(context: &InitContext<'_>, stdio: ChildStdio, sync: &ChildSide) -> Result<(), Failure> {
    let linux = context.linux()?;
    let process = context.process()?;
    program::prepare_signals(sync)?;
    if context.shim.init {
        program::set_title(c"shoal-init")?;
    }
    let own = own_namespaces(linux);
    if own & libc::CLONE_NEWUSER != 0 {
        credentials::become_mapped_root(sync)?;
    }
    umask(Mode::from_bits_truncate(0o022));
    set_names(context.spec)?;
    // The image's own `/dev/null` can't be trusted, so the host's is opened before the root
    // changes.
    let null = devices::open_null()?;
    // With `--init`, process 1 executes no program, so it enters the AppArmor profile at once.
    // Otherwise the container's processes could not signal it.
    let (at_exec, at_once) = if context.shim.init {
        (None, Some(Transition::at_once(process)?))
    } else {
        (Some(Transition::at_exec(process)?), None)
    };
    let remap = context.shim.remap.as_ref().map(Remap::begin).transpose()?;
    let mut system = build_root(context, sync, remap.as_ref())?;
    at_exec.map_or(Ok(()), Transition::request)?;
    if let Some(remap) = remap {
        set_kernel(context, &system, null)?;
        remap::share_pipes(&stdio)?;
        credentials::raise_limits(process)?;
        remap.enter(own)?;
        set_streams(stdio, process, sync, &mut system)?;
    } else {
        set_streams(stdio, process, sync, &mut system)?;
        set_kernel(context, &system, null)?;
    }
    credentials::enter_directory(process)?;
    let ready = program::Prepared::new(process, context.seccomp, sync)?;
    at_once.map_or(Ok(()), Transition::request)?;
    program::report(sync, &Message::Ready)?;
    sync.expect(&Message::Start)
        .map_err(|e| Failure::os(Stage::Exec, "wait for the start", e as i32))?;
    ready.execute(|| if context.shim.init { reaper::fork_program(sync.as_fd()) } else { Ok(()) })
}

fn set_streams(
    stdio: ChildStdio,
    process: &Process,
    sync: &ChildSide,
    system: &mut SystemMounts,
) -> Result<(), Failure> {
    program::set_stdio(stdio, process, sync)?;
    let has_terminal = process.terminal() == Some(true);
    terminal::start_session(has_terminal)?;
    if has_terminal { devices::bind_console(system) } else { Ok(()) }
}

fn set_names(spec: &Spec) -> Result<(), Failure> {
    let failed = |what: &str, errno: Errno| Failure::os(Stage::Kernel, what, errno as i32);
    if let Some(name) = spec.hostname() {
        nix::unistd::sethostname(name).map_err(|e| failed("set the host name", e))?;
    }
    if let Some(name) = spec.domainname() {
        // SAFETY: the pointer and the length come from the same string.
        Errno::result(unsafe { libc::setdomainname(name.as_ptr().cast(), name.len()) })
            .map_err(|e| failed("set the domain name", e))?;
    }
    Ok(())
}

fn build_root(
    context: &InitContext<'_>,
    sync: &ChildSide,
    remap: Option<&Remap>,
) -> Result<SystemMounts, Failure> {
    let linux = context.linux()?;
    let own = own_namespaces(linux);
    let cgroup_namespace = own & libc::CLONE_NEWCGROUP != 0;
    let fresh_cgroup_namespace = linux.namespaces().iter().flatten().any(|namespace| {
        namespace.typ() == LinuxNamespaceType::Cgroup && namespace.path().is_none()
    });
    let root = context.root()?;
    let extra = linux.devices().as_deref().unwrap_or_default();
    let list = context.spec.mounts().as_deref().unwrap_or_default();
    let linked = mounts::open_linked(list, remap)?;
    rootfs::isolate(linux.rootfs_propagation().as_deref(), &root)?;
    let hooks = Hooks::prepare(context.spec)?;
    let mut placed = false;
    let mut wait_placed = || {
        if std::mem::replace(&mut placed, true) {
            return Ok(());
        }
        enter_cgroup_namespace(sync, fresh_cgroup_namespace)
    };
    let own_groups = context.cgroup.dirs();
    if !cgroup_namespace {
        // Wait until the shim has created the container's control groups. Without a cgroup
        // namespace they are bind-mounted, so they must exist before the mounts are prepared.
        wait_placed()?;
    }
    let prepared = mounts::prepare(
        list,
        linked,
        remap,
        context.cgroup.layout(),
        &own_groups,
        cgroup_namespace,
    )?;
    let in_user_namespace = own & libc::CLONE_NEWUSER != 0;
    let nodes = in_user_namespace.then(|| devices::HostNodes::open(extra)).transpose()?;
    if let Some(remap) = remap {
        remap.shift_layers(&context.shim.rootfs)?;
    }
    rootfs::mount_root(context.shim, &root)?;
    rootfs::pivot(&root)?;
    let mut system = mounts::mount_all(prepared, &mut wait_placed)?;
    wait_placed()?;
    let binds_dev = list.iter().any(|mount| {
        mount.destination() == Path::new("/dev") && mount.typ().as_deref() != Some("tmpfs")
    });
    if !binds_dev {
        umask(Mode::empty());
        devices::make_all(extra, nodes.as_ref(), &mut system)?;
        umask(Mode::from_bits_truncate(0o022));
    }
    if let Some(hooks) = hooks {
        hooks.run(&context.shim.container_id, context.bundle, &root)?;
        system.reopen()?;
    }
    Ok(system)
}

/// Waits until the shim has created this process's control groups and enters them. If `fresh` is
/// set, makes them the root of a new cgroup namespace.
fn enter_cgroup_namespace(sync: &ChildSide, fresh: bool) -> Result<(), Failure> {
    sync.enter_groups()
        .map_err(|e| Failure::os(Stage::Cgroup, "enter the control groups", e as i32))?;
    if fresh {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWCGROUP)
            .map_err(|e| Failure::os(Stage::Namespaces, "create the cgroup namespace", e as i32))?;
    }
    Ok(())
}

/// Applies sysctls, masked and read-only paths, and the read-only root.
fn set_kernel(
    context: &InitContext<'_>,
    system: &SystemMounts,
    null: OwnedFd,
) -> Result<(), Failure> {
    let linux = context.linux()?;
    let mut sysctls: Vec<_> = linux.sysctl().iter().flatten().collect();
    sysctls.sort();
    for (key, value) in sysctls {
        system.set_sysctl(key, value)?;
    }
    credentials::make_directory(context.process()?)?;
    system.mask(linux.masked_paths().as_deref().unwrap_or_default(), null)?;
    system.make_readonly(linux.readonly_paths().as_deref().unwrap_or_default())?;
    if context.spec.root().as_ref().and_then(|root| root.readonly()) == Some(true) {
        rootfs::make_readonly()?;
    }
    Ok(())
}
