//! The files in a node's copy of project files. Containers may change a copy at any time, so every
//! path is resolved inside it. Everything here blocks.
//!
//! The copy of a folder is the whole volume, and that of a file is [`CONTENT`] in it. Each file
//! gets a time just before the volume's creation. So a web server's caches notice a new version,
//! and a file with another time is one that a container has written.

use crate::info::VolumeInfo;
use nix::fcntl::AtFlags;
use nix::unistd::fchownat;
use shoal_model::project_files::{CONTENT, Written};
use shoal_tree::{Clash, Entry, Extractor, Kind, Node, Packer, Root};
use std::fs::{self, Permissions};
use std::io::{self, BufRead};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Python writes this beside all code that it runs, and makes it again when it is gone.
const PYTHON_CACHE: &[u8] = b"__pycache__";

/// Copies `content` into the empty directory `to`, which becomes the data of `volume`.
pub(crate) fn fill(content: &Node, to: &Path, volume: &VolumeInfo) -> io::Result<()> {
    let root = Root::open(to)?;
    let mut extractor = Extractor::new(&root, Path::new("/"), Clash::Refuse);
    let mtime = (original_time(volume), 0);
    // A deployer can also build an image of such a name, with anything in it.
    let mut sink = |entry: Entry, data: &mut dyn BufRead| {
        if matches!(entry.kind, Kind::CharDevice | Kind::BlockDevice) {
            return Ok(());
        }
        let mode = entry.mode & 0o1777;
        extractor.put(Entry { mtime, mode, xattrs: Vec::new(), ..entry }, data)
    };
    let mut packer = Packer::new(&mut sink);
    if content.is_dir() {
        content.walk(&mut |path, node| packer.add(path, node).map(|()| true))?;
        fs::set_permissions(to, Permissions::from_mode(content.stat.st_mode & 0o1777))?;
    } else {
        packer.add(CONTENT.as_bytes(), content)?;
    }
    extractor.finish()
}

/// A file that a container has written. New owners and modes don't count, nor do empty
/// folders and mount points.
pub(crate) fn first_written(volume: &VolumeInfo) -> io::Result<Option<Written>> {
    let mut found = None;
    Root::open(&volume.mountpoint)?.top()?.walk(&mut |path, node| {
        let is_original = node.stat.st_mtime == original_time(volume);
        let is_mount_point = (node.stat.st_mtime, node.stat.st_size) == (0, 0);
        let has_content = matches!(node.kind(), Some(Kind::File | Kind::Symlink));
        if found.is_none() && has_content && !is_original && !is_mount_point {
            found = Some(String::from_utf8_lossy(path).into_owned());
        }
        Ok(found.is_none() && !path.ends_with(PYTHON_CACHE))
    })?;
    Ok(found.map(|path| if path == CONTENT { Written::File } else { Written::InFolder(path) }))
}

/// Makes a mount point that is missing. A file is dated 1970, unlike one that a container makes.
pub(crate) fn make_mount_point(root: &Root, path: &Path, is_dir: bool) -> io::Result<()> {
    if root.follow(path)?.is_some() {
        return Ok(());
    }
    root.open_or_create(path, is_dir)?;
    let file = root.follow(path)?.filter(Node::is_file);
    file.map_or(Ok(()), |file| file.open()?.set_modified(std::time::UNIX_EPOCH))
}

/// Gives all that root owns in `dir` to a user, unless `dir` has another owner already.
pub(crate) fn hand_over(dir: &Path, (uid, gid): (u32, u32)) -> io::Result<()> {
    let top = Root::open(dir)?.top()?;
    if uid == 0 || top.stat.st_uid != 0 {
        return Ok(());
    }
    let give = |node: &Node| {
        fchownat(&node.fd, "", Some(uid.into()), Some(gid.into()), AtFlags::AT_EMPTY_PATH)
    };
    top.walk(&mut |path, node| {
        if !path.is_empty() && node.stat.st_uid == 0 {
            give(node)?;
        }
        Ok(true)
    })?;
    // The directory comes last, so that the work is repeated after a crash.
    Ok(give(&top)?)
}

/// The kernel's clock for files lags a little, so a whole second lies in between.
const fn original_time(volume: &VolumeInfo) -> i64 {
    volume.created.seconds() - 2
}
