//! The disk abstraction: every byte that Raft stores goes through [`Disk`].
//!
//! Production uses [`RealDisk`]. The simulation, which is outside this crate, has an in-memory disk
//! that injects failures and data loss according to a seed.

use shoal_atomic_file::{Durability, state};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

/// Bytes written at once when a file is filled with zeros.
const ZERO_CHUNK_BYTES: usize = 1 << 20;

/// The storage for Raft's files. All calls block, and nothing is durable until the corresponding
/// sync.
pub trait Disk: Send + Sync + 'static {
    /// Makes a directory and its parents, mode 0700.
    ///
    /// # Errors
    /// Any error from the file system.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates or replaces a file, mode 0600, and writes `zero_bytes` zeros to it instead of
    /// leaving a hole. A later write then changes no metadata, so syncing it takes a single write
    /// to the device.
    ///
    /// # Errors
    /// Any error from the file system, above all when it is full.
    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// Any error from the file system.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Replaces `to` by `from`, atomically.
    ///
    /// # Errors
    /// Any error from the file system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file.
    ///
    /// # Errors
    /// Any error from the file system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Names in a directory, sorted.
    ///
    /// # Errors
    /// Any error from the file system.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;

    /// Makes creations, renames and removals in a directory durable.
    ///
    /// # Errors
    /// Any error from the file system.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Creates or replaces a whole file atomically and durably, and creates its directory if
    /// needed.
    ///
    /// # Errors
    /// Any error from the file system.
    fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        let directory = path.parent().unwrap_or_else(|| Path::new("."));
        self.create_dir_all(directory)?;
        let mut file = self.create(&temporary, 0)?;
        file.write_at(0, bytes)?;
        file.sync()?;
        self.rename(&temporary, path)?;
        self.sync_dir(directory)
    }

    /// Like [`Self::replace`], for a small file whose format has no checksum. The real disk stores
    /// a checksum and a copy next to the file.
    ///
    /// # Errors
    /// Any error from the file system.
    fn write_small(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.replace(path, bytes)
    }

    /// Reads a file written by [`Self::write_small`], and repairs it if possible. A file that can't
    /// be repaired reads as empty.
    ///
    /// # Errors
    /// Any error from the file system.
    fn read_small(&self, path: &Path) -> io::Result<Vec<u8>> {
        read_all(&*self.open(path)?)
    }

    /// How long one sync takes in simulated time. A real disk returns zero, since its syncs take
    /// real time.
    fn simulated_sync_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// An open file.
pub trait DiskFile: Send {
    /// Reads up to `buffer.len()` bytes at `offset`; zero at the end of the file.
    ///
    /// # Errors
    /// Any error from the device.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`.
    ///
    /// # Errors
    /// Any error from the device.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all previous writes durable. After an error, the state of all those writes is unknown.
    ///
    /// # Errors
    /// Any error from the device.
    fn sync(&mut self) -> io::Result<()>;

    /// Size in bytes.
    ///
    /// # Errors
    /// Any error from the file system.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// Any error from the file system.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Reads a whole file.
pub(crate) fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    let mut filled = 0;
    while filled < len {
        let read = file.read_at(filled as u64, &mut bytes[filled..])?;
        if read == 0 {
            break;
        }
        filled += read;
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Deletes a partially written file, because on a full disk it would occupy the space that the next
/// attempt needs.
pub(crate) fn remove_unfinished(disk: &dyn Disk, path: &Path) {
    if let Err(err) = disk.remove(path)
        && err.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %err, "failed to delete an unfinished file");
    }
}

/// The machine's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        use std::os::unix::fs::DirBuilderExt as _;
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        let zeros =
            vec![0; ZERO_CHUNK_BYTES.min(usize::try_from(zero_bytes).unwrap_or(usize::MAX))];
        let mut left = zero_bytes;
        while left > 0 {
            let chunk = zeros.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            file.write_all(&zeros[..chunk])?;
            left -= chunk as u64;
        }
        Ok(Box::new(RealFile(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Box::new(RealFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(path)? {
            // Skip names that are not UTF-8, since Raft never creates such files.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn write_small(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        path.parent().map_or(Ok(()), |directory| self.create_dir_all(directory))?;
        state::write(path, bytes, 0o600, Durability::Synced)
    }

    fn read_small(&self, path: &Path) -> io::Result<Vec<u8>> {
        state::read(path)
            .or_else(|err| if state::is_damage(&err) { Ok(Vec::new()) } else { Err(err) })
    }
}

struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
}
