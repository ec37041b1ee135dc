//! Reads a plain or compressed archive with the same bounds as a layer. The caller decides where
//! its entries go.

use super::compression::{Compression, decompressed, magic, reaches_end, read_rest};
use super::tarball::{Sink, TarReader};
use crate::disk::READ_BYTES;
use shoal_model::primitives::error::chain;
use std::io::{self, BufRead, BufReader, Cursor, Read};

/// Maximum number of entries of one layer.
pub const LAYER_ENTRIES_MAX: u64 = 4_000_000;
/// Maximum bytes of one file in a layer, without its holes: 128 GiB.
pub const LAYER_FILE_BYTES_MAX: u64 = 128 << 30;
/// Maximum bytes of one layer's tar: 512 GiB.
pub const LAYER_BYTES_MAX: u64 = 512 << 30;

/// Passes each entry to `sink`. A bad archive is reported as [`io::ErrorKind::InvalidData`].
///
/// A compressed archive is read through to its checksum. If the checksum is wrong, `sink` has
/// already received the damaged entries.
pub fn read_archive(source: &mut dyn BufRead, sink: &mut Sink<'_>) -> io::Result<()> {
    let (is_compressed, mut source) = peek(source)?;
    let mut tar = open(&mut source)?;
    let mut entries = 0;
    let mut bytes = 0_u64;
    while let Some(entry) = tar.next_entry().map_err(|err| malformed(chain(&err)))? {
        entries += 1;
        bytes = bytes.saturating_add(entry.stored_bytes());
        for (count, limit, what) in [
            (entries, LAYER_ENTRIES_MAX, "entries"),
            (entry.stored_bytes(), LAYER_FILE_BYTES_MAX, "bytes in one file"),
            (bytes, LAYER_BYTES_MAX, "bytes"),
        ] {
            if count > limit {
                return Err(malformed(format!(
                    "the archive has more {what} than the limit of {limit}"
                )));
            }
        }
        sink(entry, &mut tar)?;
    }
    // A plain archive has no checksum at its end, and its sender may keep the stream open.
    if is_compressed {
        read_rest(tar.source()).map_err(damaged)?;
    }
    Ok(())
}

/// Checks the whole of a file that [`is_archive`] rejected, since it may have been rejected because
/// its first bytes are corrupt.
///
/// # Errors
/// The file is compressed, and its first GiB of content can't be read or has a wrong checksum.
pub fn check_compressed(source: &mut dyn BufRead) -> io::Result<()> {
    let (is_compressed, source) = peek(source)?;
    if is_compressed {
        reaches_end(&mut decompressed(source)?).map_err(damaged)?;
    }
    Ok(())
}

/// Returns whether the stream is compressed, and a reader for the entire stream, including the
/// bytes just examined.
fn peek(mut source: impl BufRead) -> io::Result<(bool, impl BufRead)> {
    let magic = magic(&mut source)?;
    let is_compressed = Compression::of(&magic) != Ok(Compression::None);
    Ok((is_compressed, Cursor::new(magic).chain(source)))
}

fn damaged(err: io::Error) -> io::Error {
    malformed(format!("the compressed data is damaged: {err}"))
}

/// Whether `source` starts with an entry that [`read_archive`] can read.
///
/// # Errors
/// The decompression program for its format is not installed.
pub fn is_archive(source: &mut dyn BufRead) -> io::Result<bool> {
    match open(source) {
        Err(err) if err.kind() == io::ErrorKind::Unsupported => Err(err),
        tar => Ok(tar.is_ok_and(|mut tar| matches!(tar.next_entry(), Ok(Some(_))))),
    }
}

fn open<'a>(source: &'a mut dyn BufRead) -> io::Result<TarReader<BufReader<Box<dyn Read + 'a>>>> {
    Ok(TarReader::new(BufReader::with_capacity(READ_BYTES, decompressed(source)?)))
}

pub(crate) fn malformed(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    /// Returns an archive of one file, in a gzip stream with uncompressed blocks.
    fn stored_gzip() -> Vec<u8> {
        let encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
        let mut archive = tar::Builder::new(encoder);
        let mut header = tar::Header::new_ustar();
        header.set_size(4_000);
        archive.append_data(&mut header, "file", &[b'x'; 4_000][..]).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    }

    fn read(bytes: &[u8]) -> io::Result<()> {
        read_archive(&mut &bytes[..], &mut |_, _| Ok(()))
    }

    #[test]
    fn a_changed_byte_or_a_missing_checksum_fails_a_compressed_archive() {
        let sound = stored_gzip();
        read(&sound).unwrap();
        let mut changed = sound.clone();
        changed[2_000] ^= 1;
        assert!(read(&changed).unwrap_err().to_string().contains("damaged"));
        assert!(read(&sound[..sound.len() - 4]).is_err());
    }

    #[test]
    fn only_zeros_may_follow_a_gzip_stream() {
        read(&[stored_gzip(), vec![0; 10_000]].concat()).unwrap();
        assert!(read(&[stored_gzip(), vec![0; 10], vec![7; 20]].concat()).is_err());
    }

    #[test]
    fn an_archive_with_a_damaged_first_header_is_not_taken_for_another_file() {
        let mut changed = stored_gzip();
        check_compressed(&mut &changed[..]).unwrap();
        changed[20] ^= 1;
        assert!(!is_archive(&mut &changed[..]).unwrap());
        assert!(check_compressed(&mut &changed[..]).is_err());
        check_compressed(&mut &b"plain text"[..]).unwrap();
    }

    #[test]
    fn a_directory_with_the_type_of_a_file_has_no_data() {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(2);
        header.as_old_mut().name[..2].copy_from_slice(b"a/");
        header.set_cksum();
        let archive = [&header.as_bytes()[..], b"hi"].concat();
        let mut seen = Vec::new();
        read_archive(&mut &archive[..], &mut |entry, data| {
            seen.push((entry.kind, data.fill_buf()?.len()));
            Ok(())
        })
        .unwrap();
        assert_eq!(seen, [(Kind::Directory, 0)]);
    }
}
