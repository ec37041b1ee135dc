//! The files in a node's copy of an uploaded bind mount. Containers may change a copy at any time,
//! so every path is resolved inside it. Everything here blocks.
//!
//! An uploaded directory is copied to the root of the volume, and an uploaded file to [`CONTENT`]
//! in the volume. Each file's modification time is set to just before the volume's creation. This
//! lets a web server's caches notice a new version, and any file with a different time must have
//! been written by a container. A container can also set that same time, so [`HASHES_FILE`] is the
//! final check.

use crate::info::VolumeInfo;
use nix::fcntl::AtFlags;
use nix::unistd::fchownat;
use shoal_model::image::digest::Algorithm;
use shoal_model::image::hash::Hasher;
use shoal_model::storage::uploaded_mount::{BYTES_MAX, CONTENT, ENTRIES_MAX, Written};
use shoal_tree::{Clash, Entry, Extractor, Kind, Node, Packer, Root, TreeNode as _, path_of};
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Files in this directory do not count as written by a container. Python creates it next to all
/// code that it runs, and recreates it if it is deleted.
const PYTHON_CACHE: &[u8] = b"__pycache__";

/// The file next to the volume's data that contains a hash of each file as it was uploaded. At the
/// time given by this file's mtime, the copy was known to contain only the uploaded files. If this
/// file is missing, the copy counts as modified, and so is kept.
const HASHES_FILE: &str = "sent-hashes";

/// The maximum directory depth that any walk visits. No file below that depth can have been
/// uploaded.
const DEPTH_MAX: usize = 256;

/// Copies `content` into the empty directory `to`, which becomes the data of `volume`.
pub(crate) fn fill(content: &Node, to: &Path, volume: &VolumeInfo) -> io::Result<()> {
    let root = Root::open(to)?;
    let mut extractor = Extractor::new(&root, Path::new("/"), Clash::Refuse);
    let mtime = (original_time(volume), 0);
    // A deployer can build an image with arbitrary content and name it like the image of an
    // uploaded bind mount. So devices, set-id bits and extended attributes are dropped.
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
    extractor.finish()?;
    let mut hashes = Vec::new();
    root.top()?.walk(&mut |path, node| {
        if has_content(node) {
            writeln!(hashes, "{}", hash_of(path, node)?)?;
        }
        Ok(true)
    })?;
    fs::write(volume.mountpoint.with_file_name(HASHES_FILE), hashes)
}

/// Returns a file that a container has written, or a directory that a container has made too large
/// to search. Changed owners and modes are ignored, as are empty directories and mount points.
pub(crate) fn first_written(volume: &VolumeInfo) -> io::Result<Option<Written>> {
    // A second is subtracted, because the kernel's clock for file times lags a little.
    let began = SystemTime::now() - Duration::from_secs(1);
    let record = volume.mountpoint.with_file_name(HASHES_FILE);
    let (lines, checked_at) = match fs::read(&record) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => (Vec::new(), i64::MIN),
        lines => (lines?, fs::metadata(&record)?.mtime()),
    };
    let sent: BTreeSet<&[u8]> = lines.split(|byte| *byte == b'\n').collect();
    // A file's content is read only if its ctime shows a change, or if its directory may have been
    // moved.
    let mut touched: Option<PathBuf> = None;
    let mut entries = 0_u64;
    let mut found = None;
    Root::open(&volume.mountpoint)?.top()?.walk(&mut |path, node| {
        if found.is_some() || path.is_empty() {
            return Ok(found.is_none());
        }
        if !touched.as_ref().is_some_and(|outer| path_of(path).starts_with(outer)) {
            touched = (node.stat.st_ctime >= checked_at).then(|| path_of(path).to_path_buf());
        }
        entries += 1;
        let is_mount_point = (node.stat.st_mtime, node.stat.st_size) == (0, 0);
        if entries > 2 * ENTRIES_MAX || (node.is_dir() && is_deepest(path)) {
            found = path_of(path).iter().next().map(|top| top.to_string_lossy().into_owned());
        } else if has_content(node) && !is_mount_point {
            let is_original = node.stat.st_mtime == original_time(volume)
                && (touched.is_none() || sent.contains(hash_of(path, node)?.as_bytes()));
            found = (!is_original).then(|| String::from_utf8_lossy(path).into_owned());
        }
        Ok(found.is_none() && !path.ends_with(PYTHON_CACHE))
    })?;
    if found.is_none() {
        // If this fails, the only effect is that the next search reads more files.
        drop(File::open(&record).and_then(|file| file.set_modified(began)));
    }
    Ok(found.map(|path| if path == CONTENT { Written::File } else { Written::InDirectory(path) }))
}

fn has_content(node: &Node) -> bool {
    matches!(node.kind(), Some(Kind::File | Kind::Symlink))
}

fn is_deepest(path: &[u8]) -> bool {
    path_of(path).iter().count() >= DEPTH_MAX
}

/// Returns a hash of the path, type and content of a file or symlink.
fn hash_of(path: &[u8], node: &Node) -> io::Result<String> {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.write_all(path)?;
    hasher.write_all(&[0, u8::from(node.is_file())])?;
    if node.is_file() {
        io::copy(&mut node.open()?.take(BYTES_MAX + 1), &mut hasher)?;
    } else {
        hasher.write_all(&node.link_target()?)?;
    }
    Ok(hasher.finish().hex().to_owned())
}

/// Creates a missing mount point. A file's modification time is set to 1970, to distinguish it from
/// files that a container creates.
pub(crate) fn make_mount_point(root: &Root, path: &Path, is_dir: bool) -> io::Result<()> {
    if root.follow(path)?.is_some() {
        return Ok(());
    }
    root.open_or_create(path, is_dir)?;
    let file = root.follow(path)?.filter(Node::is_file);
    file.map_or(Ok(()), |file| file.open()?.set_modified(std::time::UNIX_EPOCH))
}

/// Changes the owner of everything in `dir` that root owns to the given user, unless `dir` itself
/// already has another owner.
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
        Ok(!is_deepest(path))
    })?;
    // The directory's own owner is changed last, so that the work is repeated after a crash.
    Ok(give(&top)?)
}

/// Returns the modification time that the uploaded files are given. It is at least a whole second
/// before the volume's creation, because the kernel's clock for file times lags slightly.
const fn original_time(volume: &VolumeInfo) -> i64 {
    volume.created.seconds() - 2
}
