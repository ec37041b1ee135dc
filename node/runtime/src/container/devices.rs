//! Device nodes and links in `/dev`.

use super::paths::{self, Kind};
use super::sys::{SysResult, clone_tree, open_tree, readonly_mount};
use super::system::SystemMounts;
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::{Mode, SFlag, makedev, mknodat};
use nix::unistd::{UnlinkatFlags, fchownat, symlinkat, unlinkat};
use oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use std::ffi::OsStr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

/// Nodes that every container has: name, major, minor.
const DEFAULT_NODES: [(&str, u64, u64); 6] = [
    ("/dev/null", 1, 3),
    ("/dev/zero", 1, 5),
    ("/dev/full", 1, 7),
    ("/dev/random", 1, 8),
    ("/dev/urandom", 1, 9),
    ("/dev/tty", 5, 0),
];

/// Links that every container has: name, target.
const DEFAULT_LINKS: [(&str, &str); 5] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
    ("/dev/ptmx", "pts/ptmx"),
];

fn failed(what: &str, path: &Path, errno: Errno) -> Failure {
    Failure::os(Stage::Devices, format_args!("{what} `{}`", path.display()), errno as i32)
}

/// Mounts of the host's device nodes, cloned while the host's root is still reachable. They are
/// needed because device nodes can't be created in a user namespace.
pub(super) struct HostNodes(Vec<(PathBuf, OwnedFd)>);

impl HostNodes {
    pub(super) fn open(extra: &[LinuxDevice]) -> Result<Self, Failure> {
        let names = DEFAULT_NODES.iter().map(|(name, ..)| PathBuf::from(name));
        let names = names.chain(extra.iter().map(|device| device.path().clone()));
        let open = |path: PathBuf| match open_tree(&path, false) {
            Ok(tree) => Ok((path, tree)),
            Err(errno) => Err(failed("open the host's device", &path, errno)),
        };
        names.map(open).collect::<Result<_, _>>().map(Self)
    }
}

/// Creates the device nodes and links below `/dev`.
pub(super) fn make_all(
    extra: &[LinuxDevice],
    host: Option<&HostNodes>,
    system: &mut SystemMounts,
) -> Result<(), Failure> {
    match host {
        None => {
            for (name, major, minor) in DEFAULT_NODES {
                let node = Node {
                    kind: SFlag::S_IFCHR,
                    mode: 0o666,
                    device: makedev(major, minor),
                    owner: (0, 0),
                };
                make_node(Path::new(name), &node)?;
            }
            for device in extra {
                make_node(device.path(), &node_of(device)?)?;
            }
        }
        Some(HostNodes(nodes)) => {
            for (path, tree) in nodes {
                system.attach(tree, path)?;
            }
        }
    }
    for (name, target) in DEFAULT_LINKS {
        match parent_of(Path::new(name)).and_then(|(dir, name)| symlinkat(target, dir, name)) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(failed("create the link", Path::new(name), errno)),
        }
    }
    Ok(())
}

struct Node {
    kind: SFlag,
    mode: u32,
    device: u64,
    owner: (u32, u32),
}

fn node_of(device: &LinuxDevice) -> Result<Node, Failure> {
    let kind = match device.typ() {
        LinuxDeviceType::B => SFlag::S_IFBLK,
        LinuxDeviceType::C | LinuxDeviceType::U => SFlag::S_IFCHR,
        LinuxDeviceType::P => SFlag::S_IFIFO,
        LinuxDeviceType::A => {
            return Err(failed("create the device of type `a`", device.path(), Errno::EINVAL));
        }
    };
    Ok(Node {
        kind,
        mode: device.file_mode().unwrap_or(0o666) & 0o7777,
        device: makedev(device.major().unsigned_abs(), device.minor().unsigned_abs()),
        owner: (device.uid().unwrap_or(0), device.gid().unwrap_or(0)),
    })
}

fn parent_of(path: &Path) -> SysResult<(OwnedFd, &OsStr)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
    Ok((paths::find_or_create(parent, Kind::Directory)?, name))
}

fn make_node(path: &Path, node: &Node) -> Result<(), Failure> {
    let failed = |errno| failed("create the device", path, errno);
    let (dir, name) = parent_of(path).map_err(failed)?;
    let make = || mknodat(&dir, name, node.kind, Mode::from_bits_truncate(node.mode), node.device);
    let made = match make() {
        // A configured device replaces a node of the same name in the image.
        Err(Errno::EEXIST) => {
            unlinkat(&dir, name, UnlinkatFlags::NoRemoveDir).and_then(|()| make())
        }
        other => other,
    };
    made.map_err(failed)?;
    if node.owner != (0, 0) {
        let user = Some(node.owner.0.into());
        let group = Some(node.owner.1.into());
        fchownat(&dir, name, user, group, AtFlags::AT_SYMLINK_NOFOLLOW).map_err(failed)?;
    }
    Ok(())
}

/// Binds the terminal on standard input to `/dev/console`.
pub(super) fn bind_console(system: &mut SystemMounts) -> Result<(), Failure> {
    let console = Path::new("/dev/console");
    let terminal = clone_tree(std::io::stdin().as_fd(), false)
        .map_err(|errno| failed("bind the terminal to", console, errno))?;
    system.attach(&terminal, console)
}

/// Opens the host's null device. Must be called while the host's root is still reachable.
pub(super) fn open_null() -> Result<OwnedFd, Failure> {
    let null = Path::new("/dev/null");
    readonly_mount(null).map_err(|errno| failed("open the host's device", null, errno))
}
