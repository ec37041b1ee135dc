//! The file tree of a container that is not running: its layers with its volumes and binds mounted
//! on them.
//!
//! A short-lived thread assembles the tree in a private mount namespace and returns a detached
//! copy. The host never sees these mounts, and they disappear when the descriptor is closed, even
//! if the daemon is killed. Every mount point is resolved once, inside the root, and is then used
//! by descriptor.

use crate::config::mount::Submounts;
use crate::container::start::check_source;
use crate::error::{EngineError, Result};
use crate::images::rootfs::{Layers, Root, attach, mount_overlay, mount_writable, owned};
use crate::info::{ContainerInfo, MountPointKind};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, fstat};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Read access. It leaves the container's writable layer untouched, so the container may start
    /// meanwhile.
    Read,
    /// Write access. The caller must hold the container's layer lock.
    Write,
}

struct Bind<'a> {
    /// The source path of the mount, or `None` for a tmpfs.
    source: Option<&'a Path>,
    target: &'a Path,
    writable: bool,
    subpath: &'a str,
    submounts: Submounts,
}

impl<'a> Bind<'a> {
    fn whole(source: Option<&'a Path>, target: &'a Path, writable: bool) -> Self {
        Self { source, target, writable, subpath: "", submounts: Submounts::Included }
    }
}

/// Assembles the file tree of a stopped container and returns its root. `lower` lists the image's
/// layers, top first. This function blocks.
pub(super) fn root(info: &ContainerInfo, lower: Vec<PathBuf>, access: Access) -> Result<Root> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().spawn_scoped(scope, || assemble(info, lower, access));
        let thread = thread.map_err(EngineError::disk("mount", &info.upper_dir))?;
        thread.join().map_err(|_| EngineError::WorkLost { what: "container mounts" })?
    })
}

fn assemble(info: &ContainerInfo, lower: Vec<PathBuf>, access: Access) -> Result<Root> {
    let failed = |err| EngineError::disk("mount", &info.upper_dir)(err);
    let scratch = info.upper_dir.with_file_name("work");
    let overlay = mount_layers(lower, &info.upper_dir, &scratch, access).map_err(failed)?;
    let root = Root::from_fd(overlay.try_clone().map_err(failed)?);
    // The working directory is normally created by the first start, but clients copy files into it
    // before that.
    let working_dir = Path::new("/").join(&info.config.working_dir);
    if info.state.started_at.is_none()
        && let Err(err) = root.open_or_create(&working_dir, true)
    {
        tracing::debug!(%err, "failed to create the working directory; continuing the copy");
    }
    let mut sealed = Vec::new();
    for (index, bind) in binds(info, access)?.iter().enumerate() {
        let tree = mount_bind(&root, bind, &scratch.join(index.to_string()));
        let tree = match tree {
            // For reading, a mount without a usable mount point is skipped. Such a container can't
            // start, so copying is the only way to rescue its files.
            Err(err) if access == Access::Read && has_no_mount_point(&err) => {
                tracing::warn!(
                    %err,
                    path = %bind.target.display(),
                    "skipping a broken mount during the copy"
                );
                continue;
            }
            tree => tree.map_err(EngineError::disk("mount", bind.target))?,
        };
        sealed.extend(bind.source.is_none().then_some(tree));
    }
    // Each tmpfs is made read-only, because the next start would hide anything written to it. The
    // tmpfs mounts and a read-only root are made read-only last, because mount points may have to
    // be created in them first.
    for tree in sealed.iter().chain(info.config.host.read_only_rootfs.then_some(&overlay)) {
        set_read_only(tree, 0).map_err(failed)?;
    }
    let tree = clone_tree(&overlay, libc::AT_RECURSIVE).map_err(failed)?;
    // The layers are unmounted explicitly. The kernel may release the mount namespace only after
    // the thread is joined, when the layer lock may no longer be held.
    umount2(&scratch, MntFlags::MNT_DETACH).map_err(|errno| failed(errno.into()))?;
    Ok(Root::from_fd(tree))
}

/// Enters a new mount namespace, mounts a tmpfs over `work` for scratch directories, and mounts the
/// layers inside that tmpfs.
fn mount_layers(
    mut lower: Vec<PathBuf>,
    upper: &Path,
    work: &Path,
    access: Access,
) -> io::Result<OwnedFd> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none)?;
    let cover = || {
        mount(Some("tmpfs"), work, Some("tmpfs"), MsFlags::empty(), none)?;
        ["root", "upper", "work"].iter().try_for_each(|name| fs::create_dir(work.join(name)))
    };
    let overlay = match access {
        Access::Write => {
            let overlay =
                mount_writable(&Layers { lower, upper: Some((upper.into(), work.into())) })?;
            cover()?;
            overlay
        }
        Access::Read => {
            cover()?;
            // Missing mount points go into a throwaway layer, which also gives `/` its owner and
            // mode.
            let top = work.join("upper");
            let own = upper.metadata()?;
            std::os::unix::fs::chown(&top, Some(own.uid()), Some(own.gid()))?;
            fs::set_permissions(&top, own.permissions())?;
            lower.insert(0, upper.into());
            mount_overlay(&Layers { lower, upper: Some((top, work.join("work"))) })?
        }
    };
    attach(&overlay, &open_path(&work.join("root"))?)?;
    Ok(overlay)
}

/// The container's mounts, in the order in which a start mounts them.
fn binds(info: &ContainerInfo, access: Access) -> Result<Vec<Bind<'_>>> {
    let mut binds = Vec::new();
    for (source, target) in [
        (&info.resolv_conf_path, "/etc/resolv.conf"),
        (&info.hostname_path, "/etc/hostname"),
        (&info.hosts_path, "/etc/hosts"),
    ] {
        if source.exists() && info.mounts.iter().all(|point| point.target != target) {
            binds.push(Bind::whole(Some(source), Path::new(target), false));
        }
    }
    for point in info.mounts.iter() {
        let source = Path::new(&point.source);
        let target = Path::new(&point.target);
        if point.kind == MountPointKind::Tmpfs {
            binds.push(Bind::whole(None, target, true));
        } else if access == Access::Write || source.exists() {
            check_source(point, info.config.host.id_map.as_ref())?;
            binds.push(Bind {
                source: Some(source),
                target,
                writable: point.writable,
                subpath: &point.subpath,
                submounts: point.submounts,
            });
        }
    }
    binds.sort_by_key(|bind| bind.target.components().count());
    Ok(binds)
}

/// Mounts one of the container's mounts. For a tmpfs, a new directory at `spare` is used instead.
fn mount_bind(root: &Root, bind: &Bind<'_>, spare: &Path) -> io::Result<OwnedFd> {
    if bind.source.is_none() {
        fs::create_dir(spare)?;
    }
    let source = match (bind.source.unwrap_or(spare), bind.subpath) {
        (source, "") => open_path(source)?,
        (source, part) => {
            shoal_runtime::open_subpath(source, Path::new(part)).map_err(io::Error::other)?
        }
    };
    let recursive_unless = |mode| if bind.submounts == mode { 0 } else { libc::AT_RECURSIVE };
    let tree = clone_tree(&source, recursive_unless(Submounts::Excluded))?;
    if !bind.writable {
        set_read_only(&tree, recursive_unless(Submounts::Writable))?;
    }
    let is_dir = fstat(&tree)?.st_mode & libc::S_IFMT == libc::S_IFDIR;
    attach(&tree, &root.open_or_create(bind.target, is_dir)?)?;
    Ok(tree)
}

/// Returns whether the error means that the mount point can't be created, or that one of the mount
/// point and the source is a file and the other a directory.
fn has_no_mount_point(err: &io::Error) -> bool {
    matches!(err.raw_os_error(), Some(libc::EINVAL | libc::ENOTDIR | libc::ELOOP | libc::EROFS))
}

fn open_path(path: &Path) -> io::Result<OwnedFd> {
    Ok(nix::fcntl::open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?)
}

fn clone_tree(top: &OwnedFd, flags: libc::c_int) -> io::Result<OwnedFd> {
    let whole = (libc::AT_EMPTY_PATH | flags).cast_unsigned();
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | whole;
    // SAFETY: the path is a static C string.
    owned(unsafe { libc::syscall(libc::SYS_open_tree, top.as_raw_fd(), c"".as_ptr(), flags) })
}

fn set_read_only(tree: &OwnedFd, flags: libc::c_int) -> io::Result<()> {
    let attr = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    let fd = tree.as_raw_fd();
    let flags = flags | libc::AT_EMPTY_PATH;
    let size = size_of_val(&attr);
    // SAFETY: the path is a static C string, and `attr` is readable for `size` bytes.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_mount_setattr, fd, c"".as_ptr(), flags, &raw const attr, size)
    })?;
    Ok(())
}
