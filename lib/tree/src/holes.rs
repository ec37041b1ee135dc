//! Finds the holes of sparse files.

use nix::errno::Errno;
use nix::sys::stat::FileStat;
use nix::unistd::{Whence, lseek};
use std::fs::File;
use std::io;

/// Minimum size of a hole that is preserved. Smaller holes are packed as zeros, because they depend
/// on the file system and not every tar reader supports sparse entries.
const HOLE_BYTES_MIN: i64 = 64 << 20;
/// Maximum number of data ranges packed for a sparse file. The last range includes all remaining
/// holes.
const PIECES_MAX: usize = 65_536;

/// Returns the data ranges of a sparse file, or `None` if the whole file is to be packed.
pub(crate) fn sparse(file: &File, stat: &FileStat) -> io::Result<Option<Vec<(u64, u64)>>> {
    let has_holes = stat.st_size - stat.st_blocks * 512 >= HOLE_BYTES_MIN;
    has_holes.then(|| pieces(file, stat.st_size)).transpose()
}

/// Offset and length of each part of a file that is not a hole.
fn pieces(file: &File, size: i64) -> io::Result<Vec<(u64, u64)>> {
    let mut pieces = Vec::new();
    let mut end = 0;
    while end < size {
        let start = match lseek(file, end, Whence::SeekData) {
            Err(Errno::ENXIO) => break,
            start => start?.min(size - 1),
        };
        // Leave space for the extra range that the tar writer adds to mark the end of the file.
        let is_last = pieces.len() + 2 == PIECES_MAX;
        end = if is_last {
            check_filling(file, size - start)?;
            size
        } else {
            lseek(file, start, Whence::SeekHole)?.clamp(start + 1, size)
        };
        pieces.push((start.cast_unsigned(), (end - start).cast_unsigned()));
    }
    Ok(pieces)
}

/// Fails if filling in holes would inflate the file too much. When a file has more data ranges than
/// an archive can list, its remaining holes are written as zeros, which could turn a small file
/// into terabytes.
fn check_filling(file: &File, bytes: i64) -> io::Result<()> {
    const GROWTH_MAX: i64 = 64;
    let on_disk = nix::sys::stat::fstat(file)?.st_blocks.saturating_mul(512);
    if bytes > on_disk.saturating_mul(GROWTH_MAX) {
        return Err(io::Error::other(format!(
            "a sparse file has more than {PIECES_MAX} data segments, followed by another {bytes} \
             bytes"
        )));
    }
    Ok(())
}
