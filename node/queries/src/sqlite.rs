//! Looks for SQLite files in the directories that tasks write.

use shoal_engine::EngineHandle;
use shoal_model::storage::sqlite::{DataDirectory, FindSqlite, HEADER};
use std::collections::{BTreeMap, VecDeque};
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Time limit of a search. Anything not reached by then counts as having no SQLite file.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
/// A search that has not returned by then is considered hung in a file system call.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Maximum number of entries read from one directory, so that a directory with a million uploads
/// does not keep its siblings from being searched.
const ENTRIES_MAX: usize = 2_000;
/// The size of an SQLite file is a multiple of its page size, which is at least this.
const PAGE_BYTES_MIN: u64 = 512;

/// Limits the number of threads that a hanging file system can block.
static SEARCHES: Semaphore = Semaphore::const_new(8);

/// Returns whether each directory contains an SQLite file. Directories that can't be read in time
/// are omitted.
pub(crate) async fn find(
    engine: &EngineHandle,
    asked: FindSqlite,
) -> BTreeMap<DataDirectory, bool> {
    let searches = asked.0.into_iter().map(|it| timeout(WAIT_MAX, search(engine, it)));
    futures_util::future::join_all(searches).await.into_iter().flatten().flatten().collect()
}

async fn search(engine: &EngineHandle, directory: DataDirectory) -> Option<(DataDirectory, bool)> {
    let root = match &directory {
        DataDirectory::Volume(name) => engine.volume_inspect(name).await.ok()?.mountpoint,
        DataDirectory::Path(path) => PathBuf::from(path),
    };
    let permit = SEARCHES.acquire().await.ok()?;
    let found = shoal_spawn::spawn_blocking(move || {
        let _permit = permit;
        has_database(&root)
    });
    Some((directory, found.await.ok()?.ok()?))
}

/// Searches breadth first, and follows no link.
fn has_database(root: &Path) -> io::Result<bool> {
    if root.metadata()?.is_file() {
        return is_database(root);
    }
    let end = Instant::now() + SEARCH_TIME_MAX;
    let mut open = VecDeque::from([root.to_owned()]);
    while let Some(directory) = open.pop_front().filter(|_| Instant::now() < end) {
        let entries = match directory.read_dir() {
            Err(err) if err.kind() == ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries.take(ENTRIES_MAX).flatten() {
            // The task may have removed the file meanwhile.
            let Ok(found) = entry.metadata() else { continue };
            let has_pages = found.len() > 0 && found.len() % PAGE_BYTES_MIN == 0;
            if found.is_dir() {
                open.push_back(entry.path());
            } else if found.is_file() && has_pages && is_database(&entry.path()).unwrap_or(false) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn is_database(path: &Path) -> io::Result<bool> {
    // The task may have put a link or a pipe in the file's place.
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let mut start = Vec::new();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    file.take(HEADER.len() as u64).read_to_end(&mut start)?;
    Ok(start == HEADER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_known_by_its_header_and_not_by_its_name() {
        let root = tempfile::tempdir().unwrap();
        let nested = root.path().join("a/b");
        std::fs::create_dir_all(&nested).unwrap();
        let mut pages = vec![0; 4096];
        std::fs::write(root.path().join("upload.sqlite"), &pages).unwrap();
        assert!(!has_database(root.path()).unwrap());
        pages[..HEADER.len()].copy_from_slice(HEADER);
        std::fs::write(nested.join("state"), &pages).unwrap();
        assert!(has_database(root.path()).unwrap());
        assert!(has_database(&nested.join("state")).unwrap());
    }
}
