//! Mounts the entries of `mounts`. Sources are opened before `pivot_root`. Mount points are
//! resolved and created after it, when only the container's root is visible, so that no link in an
//! image can lead outside.

use super::paths;
use super::remap::Remap;
use super::sys::{
    SysResult, clone_tree, mount_setattr, move_mount, new_mount, open_tree, set_propagation, setns,
};
use super::system::SystemMounts;
use crate::cgroup::Layout;
use crate::spec::{SUBPATH_OPTION, WRITABLE_SUBMOUNTS_OPTION};
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, ResolveFlag};
use nix::mount::MsFlags;
use nix::sys::stat::{Mode, mkdirat};
use oci_spec::runtime::Mount;
use std::fs::{self, File};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

/// The parsed options of one mount.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Options {
    bind: bool,
    recursive: bool,
    writable_submounts: bool,
    /// Whether this is an idmapped mount, which maps file owners into the user namespace of a
    /// remapped container.
    idmap: bool,
    subpath: Option<PathBuf>,
    set: u64,
    clear: u64,
    propagation: Option<MsFlags>,
    /// The remaining options, passed to the file system.
    data: String,
}

const RDONLY: u64 = libc::MOUNT_ATTR_RDONLY;
const NOSUID: u64 = libc::MOUNT_ATTR_NOSUID;
const NODEV: u64 = libc::MOUNT_ATTR_NODEV;
const NOEXEC: u64 = libc::MOUNT_ATTR_NOEXEC;
const NOATIME: u64 = libc::MOUNT_ATTR_NOATIME;
const STRICTATIME: u64 = libc::MOUNT_ATTR_STRICTATIME;
const NODIRATIME: u64 = libc::MOUNT_ATTR_NODIRATIME;
const ATIME_MASK: u64 = libc::MOUNT_ATTR__ATIME;

fn parse(mount: &Mount) -> Options {
    let mut options = Options::default();
    let mut data: Vec<&str> = Vec::new();
    options.bind = mount.typ().as_deref() == Some("bind");
    for word in mount.options().iter().flatten() {
        let (set, clear) = match word.as_str() {
            "defaults" | "rw" => (0, RDONLY),
            "ro" | "rro" => (RDONLY, 0),
            "nosuid" => (NOSUID, 0),
            "suid" => (0, NOSUID),
            "nodev" => (NODEV, 0),
            "dev" => (0, NODEV),
            "noexec" => (NOEXEC, 0),
            "exec" => (0, NOEXEC),
            "nodiratime" => (NODIRATIME, 0),
            "diratime" => (0, NODIRATIME),
            "noatime" => (NOATIME, ATIME_MASK),
            "strictatime" => (STRICTATIME, ATIME_MASK),
            "relatime" | "atime" | "norelatime" | "nostrictatime" => (0, ATIME_MASK),
            "bind" => {
                options.bind = true;
                continue;
            }
            "rbind" => {
                options.bind = true;
                options.recursive = true;
                continue;
            }
            other => {
                match (propagation(other), other.strip_prefix(SUBPATH_OPTION)) {
                    (Some(flags), _) => options.propagation = Some(flags),
                    (_, Some(path)) => options.subpath = Some(path.into()),
                    _ if other == WRITABLE_SUBMOUNTS_OPTION => options.writable_submounts = true,
                    _ if other == "idmap" => options.idmap = true,
                    _ => data.push(other),
                }
                continue;
            }
        };
        options.set = options.set & !clear | set;
        options.clear = options.clear & !set | clear;
    }
    options.data = data.join(",");
    options
}

fn propagation(word: &str) -> Option<MsFlags> {
    Some(match word {
        "private" => MsFlags::MS_PRIVATE,
        "rprivate" => MsFlags::MS_PRIVATE | MsFlags::MS_REC,
        "slave" => MsFlags::MS_SLAVE,
        "rslave" => MsFlags::MS_SLAVE | MsFlags::MS_REC,
        "shared" => MsFlags::MS_SHARED,
        "rshared" => MsFlags::MS_SHARED | MsFlags::MS_REC,
        "unbindable" => MsFlags::MS_UNBINDABLE,
        "runbindable" => MsFlags::MS_UNBINDABLE | MsFlags::MS_REC,
        _ => return None,
    })
}

/// A mount whose source has been opened.
pub(super) struct Prepared {
    destination: PathBuf,
    options: Options,
    source: MountContent,
}

enum MountContent {
    Tree(OwnedFd),
    FileSystem { kind: String, source: PathBuf },
    Cgroup(Vec<CgroupTree>),
}

/// One hierarchy to mount under `/sys/fs/cgroup`: its name there and, if the container has no
/// cgroup namespace, the container's own subtree.
struct CgroupTree {
    name: &'static str,
    /// The hierarchy's controllers. Controllers that share a hierarchy (`cpu,cpuacct`) can only be
    /// mounted together.
    controllers: String,
    tree: Option<OwnedFd>,
}

fn failed(what: impl std::fmt::Display, errno: Errno) -> Failure {
    Failure::os(Stage::Mounts, what, errno as i32)
}

/// Opens the sources of shared and slave bind mounts, and returns one entry for each of `mounts`.
/// Must run before propagation from the host's mount namespace is cut off, so that these mounts,
/// and no others, keep their propagation link to the host.
pub(super) fn open_linked(
    mounts: &[Mount],
    remap: Option<&Remap>,
) -> Result<Vec<Option<OwnedFd>>, Failure> {
    let open = |mount: &Mount| {
        let options = parse(mount);
        let flags = options.propagation.unwrap_or(MsFlags::empty());
        let linked = options.bind && flags.intersects(MsFlags::MS_SHARED | MsFlags::MS_SLAVE);
        let Some(source) = mount.source().as_ref().filter(|_| linked) else { return Ok(None) };
        let tree = open_source(source, &options, remap)?;
        if flags.contains(MsFlags::MS_SLAVE) {
            // The mounts below the source are included, so that nothing propagates back to the
            // host.
            set_propagation(tree.as_fd(), flags | MsFlags::MS_REC).map_err(|errno| {
                failed(format_args!("make `{}` a slave", source.display()), errno)
            })?;
        }
        Ok(Some(tree))
    };
    mounts.iter().map(open).collect()
}

/// Opens the mount sources that `open_linked` has not opened, while the host's paths are still
/// reachable.
pub(super) fn prepare(
    mounts: &[Mount],
    linked: Vec<Option<OwnedFd>>,
    remap: Option<&Remap>,
    layout: &Layout,
    own_cgroups: &[PathBuf],
    cgroup_namespace: bool,
) -> Result<Vec<Prepared>, Failure> {
    let prepare_one = |(mount, linked): (&Mount, Option<OwnedFd>)| {
        let options = parse(mount);
        let source = mount.source().clone().unwrap_or_default();
        let kind = mount.typ().clone().unwrap_or_default();
        let source = if options.bind {
            if !options.data.is_empty() {
                return Err(Failure::new(
                    Stage::Mounts,
                    format!(
                        "mount of `{}`: option `{}` is not supported for a bind mount",
                        mount.destination().display(),
                        options.data
                    ),
                ));
            }
            MountContent::Tree(linked.map_or_else(|| open_source(&source, &options, remap), Ok)?)
        } else if kind == "cgroup" || kind == "cgroup2" {
            MountContent::Cgroup(cgroup_trees(layout, own_cgroups, cgroup_namespace)?)
        } else if kind == "proc" || kind == "sysfs" {
            // In a user namespace, the kernel allows mounting these file systems only while another
            // mount of the same type is visible.
            let tree = new_mount(&kind, &kind, &options.data, options.set)
                .map_err(|errno| failed(format_args!("create the file system `{kind}`"), errno))?;
            MountContent::Tree(tree)
        } else {
            MountContent::FileSystem { kind, source }
        };
        Ok(Prepared { destination: mount.destination().clone(), options, source })
    };
    mounts.iter().zip(linked).map(prepare_one).collect()
}

fn open_source(
    source: &Path,
    options: &Options,
    remap: Option<&Remap>,
) -> Result<OwnedFd, Failure> {
    let opened = match inside_process(source) {
        // The source is inside another container. Symbolic links are not followed, because that
        // container controls the path and could redirect it to its `/proc`.
        Some((process, path)) => in_mounts_of(&process, || {
            clone_tree(paths::find_real(&path)?.as_fd(), options.recursive)
        }),
        None => match &options.subpath {
            Some(subpath) => clone_tree(open_subpath(source, subpath)?.as_fd(), options.recursive),
            None => open_tree(source, options.recursive),
        },
    };
    let tree = opened
        .map_err(|errno| failed(format_args!("bind source path `{}`", source.display()), errno))?;
    // A mount that is read-only at the source stays read-only.
    let clear = options.clear & !RDONLY;
    if options.set | clear != 0 {
        let recursive = options.recursive && !options.writable_submounts;
        mount_setattr(tree.as_fd(), recursive, options.set, clear).map_err(|errno| {
            failed(format_args!("set the options of `{}`", source.display()), errno)
        })?;
    }
    if options.idmap {
        let unmapped = || Failure::new(Stage::Mounts, "`idmap` needs a remapped container");
        remap.ok_or_else(unmapped)?.shift(&tree, source)?;
    }
    Ok(tree)
}

/// Opens `subpath` inside `base` with `O_PATH`. Containers may change any component of the path at
/// any moment.
///
/// # Errors
/// When it is missing, or leads out of `base`.
pub fn open_subpath(base: &Path, subpath: &Path) -> Result<OwnedFd, Failure> {
    /// Maximum number of attempts. The kernel aborts a lookup that contains `..` if anything is
    /// renamed at the same time.
    const ATTEMPTS_MAX: usize = 1000;
    let opened = paths::find(base).and_then(|base| {
        let open = || paths::open_at(&base, subpath, OFlag::O_PATH, ResolveFlag::RESOLVE_BENEATH);
        let mut attempts = std::iter::repeat_with(open).take(ATTEMPTS_MAX);
        attempts.find(|found| !matches!(found, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))
    });
    let base = base.display();
    let subpath = subpath.display();
    opened.map_err(|errno| match errno {
        Errno::EXDEV => Failure::new(
            Stage::Mounts,
            format!("path concatenation escapes the base directory: `{subpath}` in `{base}`"),
        ),
        errno => failed(format_args!("cannot access path {base}/{subpath}"), errno),
    })
}

/// Splits `/proc/PID/root/PATH` into the process's `/proc` directory and the path as that process
/// sees it. The directory may also be given through an open descriptor, as `/proc/PID/fd/N`.
fn inside_process(source: &Path) -> Option<(PathBuf, PathBuf)> {
    let (process, path) = source.to_str()?.strip_prefix("/proc/")?.split_once("/root")?;
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let is_process = process.splitn(2, "/fd/").all(is_number);
    let is_root = path.is_empty() || path.starts_with('/');
    (is_process && is_root).then(|| (Path::new("/proc").join(process), Path::new("/").join(path)))
}

/// Runs `work` in another process's mount namespace, as the kernel only copies mounts of the
/// caller's namespace.
fn in_mounts_of<T>(process: &Path, work: impl FnOnce() -> SysResult<T>) -> SysResult<T> {
    let open = |path: &Path| {
        File::open(path).map_err(|error| Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO)))
    };
    let own = open(Path::new("/proc/self/ns/mnt"))?;
    let theirs = open(&process.join("ns/mnt"))?;
    setns(theirs.as_fd(), libc::CLONE_NEWNS)?;
    let done = work();
    setns(own.as_fd(), libc::CLONE_NEWNS)?;
    done
}

fn cgroup_trees(
    layout: &Layout,
    own: &[PathBuf],
    namespace: bool,
) -> Result<Vec<CgroupTree>, Failure> {
    let open = |name: &'static str, mount: &Path| {
        let own = own.iter().find(|dir| dir.starts_with(mount));
        let tree = match own {
            Some(dir) if !namespace => Some(open_tree(dir, false).map_err(|errno| {
                failed(format_args!("open the control group `{}`", dir.display()), errno)
            })?),
            _ => None,
        };
        let shared = fs::read_link(mount).unwrap_or_default();
        let controllers =
            shared.file_name().and_then(|all| all.to_str()).unwrap_or(name).to_owned();
        Ok(CgroupTree { name, controllers, tree })
    };
    match layout {
        Layout::V2(root) => Ok(vec![open("", root)?]),
        Layout::V1(mounts) => mounts
            .iter()
            .filter(|(_, mount)| namespace || own.iter().any(|dir| dir.starts_with(mount)))
            .map(|(name, mount)| open(name, mount))
            .collect(),
    }
}

/// Mounts everything in order. `before_cgroups` runs before the first control group is mounted.
pub(super) fn mount_all(
    prepared: Vec<Prepared>,
    mut before_cgroups: impl FnMut() -> Result<(), Failure>,
) -> Result<SystemMounts, Failure> {
    let mut system = SystemMounts::default();
    for Prepared { destination, options, source } in prepared {
        let failed = |errno| failed(format_args!("mount `{}`", destination.display()), errno);
        let mut below = Vec::new();
        let tree = match source {
            MountContent::Tree(tree) => Ok(tree),
            MountContent::FileSystem { kind, source } => {
                new_mount(&kind, &source.to_string_lossy(), &options.data, options.set)
            }
            MountContent::Cgroup(mut trees) => {
                before_cgroups()?;
                if let Some(unified) = trees.pop_if(|tree| tree.name.is_empty()) {
                    hierarchy(unified, "cgroup2", options.set)
                } else {
                    below = trees;
                    new_mount("tmpfs", "tmpfs", "mode=755", options.set & !RDONLY)
                }
            }
        };
        let tree = tree.map_err(failed)?;
        system.attach(&tree, &destination)?;
        if !below.is_empty() {
            mount_hierarchies(&tree, below, options.set).map_err(failed)?;
        }
        if let Some(propagation) = options.propagation {
            set_propagation(tree.as_fd(), propagation).map_err(failed)?;
        }
    }
    Ok(system)
}

fn mount_hierarchies(base: &OwnedFd, trees: Vec<CgroupTree>, attributes: u64) -> SysResult<()> {
    for tree in trees {
        let name = Path::new(tree.name);
        mkdirat(base, name, Mode::from_bits_truncate(0o755))?;
        let target = paths::open_at(base, name, OFlag::O_PATH, ResolveFlag::RESOLVE_NO_SYMLINKS)?;
        move_mount(hierarchy(tree, "cgroup", attributes)?.as_fd(), target.as_fd())?;
    }
    mount_setattr(base.as_fd(), false, attributes & RDONLY, 0)
}

fn hierarchy(group: CgroupTree, kind: &str, attributes: u64) -> SysResult<OwnedFd> {
    let Some(tree) = group.tree else {
        return new_mount(kind, kind, &group.controllers, attributes);
    };
    mount_setattr(tree.as_fd(), false, (attributes & RDONLY) | NOSUID | NODEV | NOEXEC, 0)?;
    Ok(tree)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec;

    #[test]
    fn a_source_below_the_root_of_a_process_is_recognised() {
        let check = |source: &str, expected: Option<(&str, &str)>| {
            let expected = expected.map(|(process, path)| (process.into(), path.into()));
            assert_eq!(inside_process(Path::new(source)), expected, "{source}");
        };
        check("/proc/7/root/dev/shm", Some(("/proc/7", "/dev/shm")));
        check("/proc/7/fd/9/root/root", Some(("/proc/7/fd/9", "/root")));
        check("/proc/7/root", Some(("/proc/7", "/")));
        for other in ["/proc/7/rootfs", "/proc/self/root/x", "/proc/7/cwd/root", "/srv/7/root"] {
            check(other, None);
        }
    }

    #[test]
    fn options_are_sorted_out() {
        let check = |words: &[&str], set, clear, data: &str| {
            let options = parse(&spec::mount("/x", "tmpfs", "tmpfs", words));
            assert_eq!((options.set, options.clear, options.data.as_str()), (set, clear, data));
        };
        check(&["nosuid", "nodev", "size=1k", "mode=700"], NOSUID | NODEV, 0, "size=1k,mode=700");
        check(&["ro", "rw"], 0, RDONLY, "");
        // The kernel requires all of `ATIME_MASK` to be cleared when an atime mode is set.
        check(&["strictatime"], STRICTATIME, ATIME_MASK, "");
        let bind = parse(&spec::mount("/x", "bind", "/y", &["rbind", "ro", "rslave"]));
        assert!(bind.bind && bind.recursive);
        assert_eq!(bind.propagation, Some(MsFlags::MS_SLAVE | MsFlags::MS_REC));
    }
}
