//! Reads a plain or compressed archive with the same bounds as a layer. The caller decides where its entries go.

use super::compression::decompressed;
use super::tarball::{Sink, TarReader};
use super::unpack::{LAYER_BYTES_MAX, LAYER_ENTRIES_MAX, LAYER_FILE_BYTES_MAX};
use crate::disk::READ_BYTES;
use shoal_model::error::chain;
use std::io::{self, BufRead, BufReader, Read};

/// Passes each entry to `sink`. A bad archive is reported as [`io::ErrorKind::InvalidData`].
pub fn read_archive(source: &mut dyn BufRead, sink: &mut Sink<'_>) -> io::Result<()> {
    let mut tar = open(source)?;
    let (mut entries, mut bytes) = (0, 0_u64);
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
    Ok(())
}

/// Whether `source` starts with an entry that [`read_archive`] can read.
///
/// # Errors
/// When the program for its compression is missing.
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
