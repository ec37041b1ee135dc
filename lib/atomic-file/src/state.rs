//! Writes and reads a node's own state files with checksums, so that no reader ever gets corrupted
//! content. All such files go through this module.
//!
//! The checksum is stored in an extended attribute, not in the content. So file formats are
//! unchanged, and older versions can still read them. An older version replaces a file with a new
//! one that has no attribute, so a stale checksum is never left behind. A file without a checksum
//! is read unverified, as is any file on a file system without extended attributes.
//!
//! Two kinds of copies let a reader repair damage:
//!
//! * A small file that is [`Durability::Synced`] has a copy of its content in the attribute.
//!   Removing the file removes the copy too, so no key is left behind. Other files have no copy,
//!   because it costs a disk block and time to write.
//! * [`write_with_spare`] keeps a second file, which also replaces one that has gone missing.

use crate::attribute::{self, VALUE_BYTES_MAX};
use crate::staged::{Durability, Staged};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The first byte of the extended attribute of a synced file. Other files have `UNSYNCED` there.
/// The checksum follows, and then perhaps a copy of the content.
const SYNCED: u8 = 1;
const UNSYNCED: u8 = 2;

/// The mode of a file that has a spare copy: only the owner may read it.
const PRIVATE: u32 = 0o600;

/// The most files that [`damaged`] lists.
const DAMAGED_MAX: usize = 16;
static DAMAGED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Creates or replaces a state file in an existing directory, as [`crate::replace`] does.
///
/// # Errors
/// Any error from the file system. The old content stays, unless only the directory's sync failed.
pub fn write(path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    stage(path, bytes, mode, durability)?.commit()
}

/// The first step of [`write()`].
///
/// # Errors
/// Any error from the file system.
pub fn stage<'a>(
    path: &'a Path,
    bytes: &[u8],
    mode: u32,
    durability: Durability,
) -> io::Result<Staged<'a>> {
    let copy = if durability == Durability::Synced { bytes } else { &[] };
    Staged::write_with(path, bytes, mode, durability, &|file| {
        protect(file, bytes, durability, copy);
    })
}

/// Reads a state file. A damaged file is repaired if a copy of it exists.
///
/// # Errors
/// Any error from the file system, or one for which [`is_damage`] is true.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    Ok(open(path)?.bytes)
}

/// Reads a state file that is seldom rewritten. If it has no checksum, it gets one once `parser`
/// has accepted it.
///
/// # Errors
/// As [`read`]. The inner result is that of `parser`.
pub fn parse<T, E>(
    path: &Path,
    parser: impl FnOnce(&[u8]) -> Result<T, E>,
) -> io::Result<Result<T, E>> {
    let Opened { file, bytes, has_checksum } = open(path)?;
    let parsed = parser(&bytes);
    if parsed.is_ok() && !has_checksum {
        protect(&file, &bytes, Durability::Synced, &bytes);
    }
    Ok(parsed)
}

/// Like [`write()`], but also keeps a copy at [`spare_path`]. Use it for a record that can't be
/// recreated.
///
/// # Errors
/// As [`write()`]. A spare that can't be written is no error.
pub fn write_with_spare(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let finish = |file: &File| protect(file, bytes, durability, &[]);
    let staged = Staged::write_with(path, bytes, PRIVATE, durability, &finish)?;
    // Order the two writes so that a crash between them leaves neither a spare copy that is older
    // than the file, nor a spare copy without the file.
    if path.exists() {
        write_spare(path, bytes);
        staged.commit()
    } else {
        staged.commit().map(|()| write_spare(path, bytes))
    }
}

/// Like [`parse`], for a file written by [`write_with_spare`]. The file is restored from its spare
/// if it is damaged or missing. Otherwise the spare is rewritten if it differs, as it does after an
/// older version has run. There must be no concurrent writer.
///
/// # Errors
/// As [`parse`], if the spare can't be used either.
pub fn parse_with_spare<T, E>(
    path: &Path,
    parser: impl Fn(&[u8]) -> Result<T, E>,
) -> io::Result<Result<T, E>> {
    let spare = read(&spare_path(path)).ok();
    let renew = |bytes: &[u8]| {
        let parsed = parser(bytes)?;
        if spare.as_deref() != Some(bytes) {
            write_spare(path, bytes);
        }
        Ok(parsed)
    };
    let err = match parse(path, renew) {
        Err(err) if is_damage(&err) || err.kind() == io::ErrorKind::NotFound => err,
        other => return other,
    };
    let Some(bytes) = spare else { return Err(err) };
    let Ok(parsed) = parser(&bytes) else { return Err(err) };
    if !is_damage(&err) {
        note_damage(path);
    }
    tracing::warn!(path = %path.display(), %err, "a file was restored from its spare copy");
    if let Err(err) = write(path, &bytes, PRIVATE, Durability::Synced) {
        tracing::warn!(path = %path.display(), %err, "failed to write a restored file");
    }
    Ok(Ok(parsed))
}

/// Returns the path of a file's spare copy. When deleting the file, remove the spare copy first.
pub fn spare_path(path: &Path) -> PathBuf {
    path.with_added_extension("spare")
}

/// Whether an error says that a file does not match its checksum. Reading it again will not help.
pub fn is_damage(err: &io::Error) -> bool {
    err.get_ref().is_some_and(|inner| inner.is::<Damaged>())
}

/// Whether the file exists and has a checksum, which 0.1.0 never wrote.
pub fn has_checksum(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| attribute::get(&file).is_some())
}

/// Returns the files that this process has found damaged, whether or not it could repair them.
/// Damage that a power cut can explain is not included.
pub fn damaged() -> Vec<PathBuf> {
    DAMAGED.lock().iter().cloned().collect()
}

/// Adds a file to [`damaged`]. For a caller that finds a file missing and knows that it should
/// exist.
pub fn note_damage(path: &Path) {
    let mut damaged = DAMAGED.lock();
    if damaged.len() < DAMAGED_MAX {
        damaged.insert(path.to_owned());
    }
}

/// The checksum of state files: CRC-32, as in gzip.
pub fn checksum(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

#[derive(Debug)]
struct Damaged;

impl std::fmt::Display for Damaged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the file is damaged: its content does not match its checksum")
    }
}

impl std::error::Error for Damaged {}

/// A file with content that may be used.
struct Opened {
    file: File,
    bytes: Vec<u8>,
    has_checksum: bool,
}

fn open(path: &Path) -> io::Result<Opened> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    let read = file.read_to_end(&mut bytes);
    let value = attribute::get(&file).unwrap_or_default();
    let Some((&[kind @ (SYNCED | UNSYNCED), a, b, c, d], copy)) = value.split_first_chunk::<5>()
    else {
        return read.map(|_| Opened { file, bytes, has_checksum: false });
    };
    let expected = u32::from_le_bytes([a, b, c, d]);
    if read.is_ok() && checksum(&bytes) == expected {
        return Ok(Opened { file, bytes, has_checksum: true });
    }
    if checksum(copy) != expected {
        read?;
        if kind == SYNCED {
            note_damage(path);
        }
        return Err(io::Error::new(io::ErrorKind::InvalidData, Damaged));
    }
    note_damage(path);
    tracing::warn!(path = %path.display(), "a damaged file was restored from its spare copy");
    if let Err(err) = repair(path, &file, copy) {
        tracing::warn!(path = %path.display(), %err, "failed to write a restored file");
    }
    Ok(Opened { file, bytes: copy.to_vec(), has_checksum: true })
}

/// Repairs the file in place, because a rename could undo a concurrent write by the file's writer.
fn repair(path: &Path, damaged: &File, bytes: &[u8]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    if file.metadata()?.ino() == damaged.metadata()?.ino() {
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
    }
    Ok(())
}

/// Adds the checksum attribute, on a best-effort basis. A file without a checksum is better than no
/// file, so a full disk or missing attribute support is not an error.
fn protect(file: &File, bytes: &[u8], durability: Durability, copy: &[u8]) {
    let kind = if durability == Durability::Synced { SYNCED } else { UNSYNCED };
    let [a, b, c, d] = checksum(bytes).to_le_bytes();
    let head = [kind, a, b, c, d];
    let fits = head.len() + copy.len() <= VALUE_BYTES_MAX;
    if !fits || attribute::set(file, &[&head[..], copy].concat()).is_err() {
        drop(attribute::set(file, &head));
    }
}

/// Writes the spare copy without syncing it. After a power cut, the next [`parse_with_spare`]
/// rewrites it.
fn write_spare(path: &Path, bytes: &[u8]) {
    let spare = spare_path(path);
    if write(&spare, bytes, PRIVATE, Durability::Volatile).is_err() {
        // The write failed, so remove the old spare copy: an outdated copy is worse than none.
        drop(fs::remove_file(&spare));
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"epoch 17";

    #[test]
    fn every_damage_is_repaired_in_a_synced_file_and_refused_in_another() {
        let (_dir, path) = place();
        for damage in damages() {
            write(&path, CONTENT, 0o600, Durability::Cached).unwrap();
            fs::write(&path, &damage).unwrap();
            assert!(is_damage(&read(&path).unwrap_err()));
        }
        assert!(!damaged().contains(&path), "a power cut can explain that");
        write(&path, CONTENT, 0o600, Durability::Synced).unwrap();
        for damage in damages() {
            fs::write(&path, &damage).unwrap();
            assert_eq!(read(&path).unwrap(), CONTENT);
            assert_eq!(fs::read(&path).unwrap(), CONTENT);
        }
        assert!(damaged().contains(&path));
    }

    #[test]
    fn a_file_that_is_too_large_for_a_copy_still_has_a_checksum() {
        let (_dir, path) = place();
        write(&path, &[7; 10_000], 0o600, Durability::Synced).unwrap();
        assert_eq!(read(&path).unwrap(), [7; 10_000]);
        fs::write(&path, [7; 9_999]).unwrap();
        assert!(is_damage(&read(&path).unwrap_err()));
    }

    #[test]
    fn what_an_older_version_wrote_is_no_damage_and_gets_a_checksum_once_it_is_understood() {
        let (_dir, path) = place();
        write_with_spare(&path, b"epoch 16", Durability::Synced).unwrap();
        crate::replace(&path, CONTENT, 0o600, Durability::Synced).unwrap();
        parse(&path, |_| Err::<(), _>(())).unwrap().unwrap_err();
        assert!(!has_checksum(&path));
        assert_eq!(either(&path).unwrap(), CONTENT);
        assert!(has_checksum(&path) && !damaged().contains(&path));
        fs::remove_file(&path).unwrap();
        assert_eq!(either(&path).unwrap(), CONTENT, "the spare was renewed");
    }

    #[test]
    fn a_file_and_its_spare_restore_each_other_but_not_from_damage() {
        let (_dir, path) = place();
        let spare = spare_path(&path);
        assert_eq!(either(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
        for hurt in [&path, &spare] {
            write_with_spare(&path, CONTENT, Durability::Cached).unwrap();
            fs::write(hurt, b"epoch 16").unwrap();
            assert_eq!(either(&path).unwrap(), CONTENT);
            assert_eq!(fs::read(hurt).unwrap(), CONTENT);
            fs::remove_file(hurt).unwrap();
            assert_eq!(either(&path).unwrap(), CONTENT);
            assert_eq!(fs::read(hurt).unwrap(), CONTENT);
        }
        fs::write(&path, b"epoch 16").unwrap();
        fs::write(&spare, b"epoch 16").unwrap();
        assert!(is_damage(&either(&path).unwrap_err()));
    }

    fn place() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        (dir, path)
    }

    fn either(path: &Path) -> io::Result<Vec<u8>> {
        parse_with_spare(path, |bytes| Ok::<_, ()>(bytes.to_vec())).map(Result::unwrap)
    }

    /// Returns corrupted versions of `CONTENT`: with each bit flipped, truncated to each length,
    /// and with an extra byte.
    fn damages() -> Vec<Vec<u8>> {
        let flipped = (0..CONTENT.len() * 8).map(|bit| {
            let mut bytes = CONTENT.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        let cut = (0..CONTENT.len()).map(|length| CONTENT[..length].to_vec());
        flipped.chain(cut).chain([[CONTENT, b"0"].concat()]).collect()
    }
}
