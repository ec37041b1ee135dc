//! Reads all files of a standby copy, so that btrfs compares them with their checksums. Everything
//! here blocks.
//!
//! Nothing else reads a copy before a failover, and an incremental transfer touches only the data
//! that has changed. `btrfs scrub` would cover a whole data root, and `btrfs send` would prevent
//! its snapshot from being replaced. So the files are read in short steps, and each step uses the
//! snapshot that is newest at that time.

use nix::errno::Errno;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::unistd::{Whence, lseek};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The approximate time limit of one scrub step. A replication stream or a failover may be waiting
/// for the step to finish.
const STEP: Duration = Duration::from_millis(50);
const PIECE_BYTES: usize = 1 << 20;

/// The remaining work of a scrub: paths below the snapshot, each with the offset at which reading
/// resumes.
pub(super) struct Scrub(Vec<(PathBuf, i64)>);

/// How a step has ended.
pub(super) enum Outcome {
    Paused(Scrub),
    /// The whole copy was read, and no damage was found.
    Ended,
    Damaged,
}

impl Default for Scrub {
    fn default() -> Self {
        Self(vec![(PathBuf::new(), 0)])
    }
}

impl Scrub {
    /// Reads more of the copy, for about `STEP`. `snapshot` must not change meanwhile.
    pub(super) fn step(mut self, snapshot: &Path) -> Outcome {
        let began = Instant::now();
        let mut buffer = vec![0; PIECE_BYTES];
        while let Some(next) = self.0.pop() {
            // Other errors mean that the file has ended, or is not in this snapshot any more.
            let errno =
                self.read(snapshot, next, &mut buffer).err().and_then(|err| err.raw_os_error());
            if matches!(errno.map(Errno::from_raw), Some(Errno::EIO | Errno::EUCLEAN)) {
                return Outcome::Damaged;
            }
            if began.elapsed() >= STEP {
                return Outcome::Paused(self);
            }
        }
        Outcome::Ended
    }

    /// Lists a directory, or reads one piece of a file.
    fn read(
        &mut self,
        snapshot: &Path,
        (name, offset): (PathBuf, i64),
        buffer: &mut [u8],
    ) -> io::Result<()> {
        let mut path = snapshot.to_owned();
        // A path through a symbolic link is skipped. Since the last step, the primary node may have
        // replaced any directory by a link.
        for part in &name {
            path.push(part);
            if fs::symlink_metadata(&path)?.is_symlink() {
                return Ok(());
            }
        }
        let kind = fs::metadata(&path)?.file_type();
        if kind.is_dir() {
            for entry in fs::read_dir(&path)? {
                self.0.push((name.join(entry?.file_name()), 0));
            }
        } else if kind.is_file() {
            let mut file = File::open(&path)?;
            let start = lseek(&file, offset, Whence::SeekData)?;
            let count = file.read(buffer)? as i64;
            if count > 0 {
                self.0.push((name, start + count));
                // What was read is dropped from the page cache, so that the copy does not push the
                // data of running tasks out of memory.
                posix_fadvise(&file, start, count, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
            }
        }
        Ok(())
    }
}
