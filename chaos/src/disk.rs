//! In-memory disks that lose unsynced data when their machine loses power, and fail on demand.

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use shoal_agent::AgentDisk;
use shoal_agent::disk::DiskError;
use shoal_raft::{Disk, DiskFile};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Simulated time of one sync.
const SYNC_TIME: Duration = Duration::from_micros(500);

/// Bytes that the device writes as a whole.
const BLOCK_BYTES: usize = 512;

/// The text of an injected error, which distinguishes it from a real one.
pub(crate) const INJECTED: &str = "simulated fsync error";

#[derive(Debug, Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    /// The previous contents of the blocks that were written since the last sync.
    before: BTreeMap<usize, Vec<u8>>,
    /// The previous contents of the blocks whose sync failed. The kernel treats such blocks as
    /// clean, so no later sync flushes them unless they are written again.
    lost: BTreeMap<usize, Vec<u8>>,
    /// The length of the file that is guaranteed to survive a power loss.
    synced_len: usize,
}

impl Content {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        for block in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            let start = block * BLOCK_BYTES;
            let stop = (start + BLOCK_BYTES).min(self.bytes.len());
            let current = &self.bytes[start..stop];
            let old = self.lost.remove(&block);
            self.before.entry(block).or_insert_with(|| old.unwrap_or_else(|| current.to_vec()));
        }
        self.bytes[offset..end].copy_from_slice(bytes);
    }

    fn sync(&mut self) {
        self.before.clear();
        self.synced_len = self.bytes.len();
    }

    fn fail_sync(&mut self) {
        self.lost.append(&mut self.before);
    }

    /// Simulates a power loss: each unsynced block is either kept or lost, at random.
    fn crash(&mut self, random: &mut impl FnMut() -> u64) {
        self.before.append(&mut self.lost);
        for (block, old) in std::mem::take(&mut self.before) {
            if random().is_multiple_of(2) {
                let start = block * BLOCK_BYTES;
                self.bytes[start..start + old.len()].copy_from_slice(&old);
            }
        }
        let doubtful = self.bytes.len().saturating_sub(self.synced_len) as u64;
        let survives = usize::try_from(random() % (doubtful + 1)).unwrap_or(0);
        self.bytes.truncate(self.synced_len + survives);
        self.synced_len = self.bytes.len();
    }
}

#[derive(Debug, Clone, Default)]
struct Files {
    next: u64,
    contents: BTreeMap<u64, Content>,
    /// Names as the running system sees them.
    names: BTreeMap<PathBuf, u64>,
    /// The names that survive a power loss.
    synced_names: BTreeMap<PathBuf, u64>,
    fail_syncs: u32,
}

/// The in-memory disk that stores Raft's files. Clones share the same disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    files: Arc<Mutex<Files>>,
}

impl MemoryDisk {
    fn lock(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }

    /// The machine lost its power: `random` decides which unsynced writes survive.
    pub fn crash(&self, mut random: impl FnMut() -> u64) {
        let mut files = self.lock();
        files.names = files.synced_names.clone();
        let kept: Vec<u64> = files.names.values().copied().collect();
        files.contents.retain(|id, _| kept.contains(id));
        for content in files.contents.values_mut() {
            content.crash(&mut random);
        }
        files.fail_syncs = 0;
    }

    /// Replaces this disk's contents with the synced files of `other` below `from`, moved to `to`.
    pub(crate) fn copy_from(&self, other: &Self, from: &Path, to: &Path) {
        let mut files = other.lock().clone();
        let names = files.synced_names.iter();
        files.synced_names = names
            .filter_map(|(name, id)| Some((to.join(name.strip_prefix(from).ok()?), *id)))
            .collect();
        *self.lock() = files;
        self.crash(|| 0);
    }

    /// The next sync fails, and the data that it covered may or may not be durable.
    pub fn fail_next_sync(&self) {
        self.lock().fail_syncs = 1;
    }

    /// Stops injecting sync failures.
    pub fn heal(&self) {
        self.lock().fail_syncs = 0;
    }

    /// Changes a file on the device, after everything that was written has reached it.
    pub(crate) fn damage(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut files = self.write_back();
        let id = files.names.get(path).copied();
        if let Some(content) = id.and_then(|id| files.contents.get_mut(&id)) {
            change(&mut content.bytes);
            content.sync();
        }
    }

    /// Removes a file or a directory from the device, after everything that was written has reached
    /// it.
    pub(crate) fn lose(&self, path: &Path) {
        let mut files = self.write_back();
        files.names.retain(|name, _| !name.starts_with(path));
        files.synced_names = files.names.clone();
    }

    fn write_back(&self) -> MutexGuard<'_, Files> {
        let mut files = self.lock();
        files.synced_names = files.names.clone();
        for content in files.contents.values_mut() {
            content.lost.clear();
            content.sync();
        }
        files
    }

    /// The files and directories in a directory, sorted. A directory exists while there is a file
    /// below it.
    pub(crate) fn names_in(&self, path: &Path) -> Vec<String> {
        let files = self.lock();
        let below = files.names.keys().filter_map(|name| name.strip_prefix(path).ok());
        let mut names: Vec<_> =
            below.filter_map(|rest| Some(rest.iter().next()?.to_str()?.to_owned())).collect();
        names.dedup();
        names
    }

    fn file(&self, id: u64) -> Box<dyn DiskFile> {
        Box::new(MemoryFile { files: Arc::clone(&self.files), id })
    }
}

fn missing() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Disk for MemoryDisk {
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let zeros = usize::try_from(zero_bytes).map_err(io::Error::other)?;
        let mut files = self.lock();
        files.next += 1;
        let id = files.next;
        let content = Content { bytes: vec![0; zeros], ..Content::default() };
        files.contents.insert(id, content);
        files.names.insert(path.to_owned(), id);
        drop(files);
        Ok(self.file(id))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let id = self.lock().names.get(path).copied();
        id.map(|id| self.file(id)).ok_or_else(missing)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.lock();
        if let Some(id) = files.names.remove(from) {
            files.names.insert(to.to_owned(), id);
            return Ok(());
        }
        // The path is a directory. Its new name is durable at once.
        let moved = files
            .names
            .iter()
            .filter_map(|(name, id)| Some((to.join(name.strip_prefix(from).ok()?), *id)));
        let moved: Vec<_> = moved.collect();
        let Files { names, synced_names, .. } = &mut *files;
        for all in [names, synced_names] {
            all.retain(|name, _| !name.starts_with(from) && !name.starts_with(to));
            all.extend(moved.iter().cloned());
        }
        if moved.is_empty() { Err(missing()) } else { Ok(()) }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = self.lock().names.remove(path);
        removed.map(drop).ok_or_else(missing)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        Ok(self.names_in(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut files = self.lock();
        let inside = |name: &PathBuf| name.parent() == Some(path);
        files.synced_names.retain(|name, _| !inside(name));
        let live: Vec<_> = files
            .names
            .iter()
            .filter(|(name, _)| inside(name))
            .map(|(name, id)| (name.clone(), *id))
            .collect();
        files.synced_names.extend(live);
        Ok(())
    }

    fn simulated_sync_time(&self) -> Duration {
        SYNC_TIME
    }
}

struct MemoryFile {
    files: Arc<Mutex<Files>>,
    id: u64,
}

impl MemoryFile {
    fn with<T>(&self, act: impl FnOnce(&mut Content) -> T) -> T {
        let mut files = self.files.lock();
        act(files.contents.entry(self.id).or_default())
    }
}

impl DiskFile for MemoryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        Ok(self.with(|content| {
            let rest = content.bytes.get(offset..).unwrap_or(&[]);
            let count = rest.len().min(buffer.len());
            buffer[..count].copy_from_slice(&rest[..count]);
            count
        }))
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        self.with(|content| content.write(offset, bytes));
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut files = self.files.lock();
        if files.fail_syncs > 0 {
            files.fail_syncs -= 1;
            if let Some(content) = files.contents.get_mut(&self.id) {
                content.fail_sync();
            }
            return Err(io::Error::other(INJECTED));
        }
        if let Some(content) = files.contents.get_mut(&self.id) {
            content.sync();
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.with(|content| content.bytes.len() as u64))
    }
}

/// The disk of an agent: one record, replaced as a whole. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RecordDisk(Arc<Mutex<Option<Vec<u8>>>>);

impl RecordDisk {
    pub(crate) fn clear(&self) {
        *self.lock() = None;
    }

    pub(crate) fn copy_from(&self, other: &Self) {
        *self.lock() = other.lock().clone();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().as_ref().map_or(0, Vec::len)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.0.lock()
    }
}

#[async_trait]
impl AgentDisk for RecordDisk {
    async fn load(&self) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.lock().clone())
    }

    async fn save(&self, bytes: Vec<u8>) -> Result<(), DiskError> {
        // A crash during this sleep leaves the old record in place.
        tokio::time::sleep(SYNC_TIME).await;
        *self.lock() = Some(bytes);
        Ok(())
    }
}
