//! Writes tar archives. The same entries always give the same bytes.

use super::tarball::{Entry, Kind, Sink, padding};
use bytes::Bytes;
use std::io::{self, BufRead, BufWriter, Read as _, Write};
use tar::EntryType;
use tokio::sync::mpsc;

/// Maximum number of archive chunks buffered for the reader.
const PIECES_MAX: usize = 8;
const PIECE_BYTES: usize = 128 << 10;

/// Writes a POSIX tar archive. The end marker is written only by [`Self::finish`].
#[derive(Debug)]
pub struct TarWriter<W>(pub W);

impl<W: Write> TarWriter<W> {
    /// Adds an entry. Its name is not normalized, because clients look for a leading `./` or `/`.
    pub fn put(&mut self, mut entry: Entry, data: &mut dyn BufRead) -> io::Result<()> {
        if entry.kind == Kind::Directory && !entry.path.ends_with(b"/") {
            entry.path.push(b'/');
        }
        let mut pax = Vec::new();
        let mut map = Vec::new();
        if let Some(pieces) = &entry.sparse {
            record(&mut pax, b"GNU.sparse.major", b"1");
            record(&mut pax, b"GNU.sparse.minor", b"0");
            record(&mut pax, b"GNU.sparse.name", &entry.path);
            record(&mut pax, b"GNU.sparse.realsize", entry.size.to_string().as_bytes());
            writeln!(map, "{}", pieces.len() + 1)?;
            for (offset, length) in pieces.iter().chain(&[(entry.size, 0)]) {
                writeln!(map, "{offset}\n{length}")?;
            }
            map.resize(map.len().next_multiple_of(512), 0);
        }
        for (name, value) in &entry.xattrs {
            record(&mut pax, &[b"SCHILY.xattr.", &name[..]].concat(), value);
        }
        let own = header(&entry, &mut pax)?;
        if !pax.is_empty() {
            let mut extended = header(&Entry::new("PaxHeader", Kind::File, 0), &mut pax)?;
            extended.set_entry_type(EntryType::XHeader);
            self.block(extended, pax.len() as u64, &mut pax.as_slice())?;
        }
        self.block(own, map.len() as u64 + entry.stored_bytes(), &mut map.as_slice().chain(data))
    }

    fn block(
        &mut self,
        mut header: tar::Header,
        size: u64,
        data: &mut dyn BufRead,
    ) -> io::Result<()> {
        header.set_size(size);
        header.set_cksum();
        self.0.write_all(header.as_bytes())?;
        if io::copy(&mut data.take(size), &mut self.0)? != size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.0.write_all(&[0; 512][..padding(size) as usize])
    }

    /// Ends the archive.
    pub fn finish(mut self) -> io::Result<()> {
        self.0.write_all(&[0; 1024])?;
        self.0.flush()
    }
}

/// Builds the tar header of an entry. Names that don't fit are added to `pax`.
fn header(entry: &Entry, pax: &mut Vec<u8>) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(match entry.kind {
        Kind::File => EntryType::Regular,
        Kind::HardLink => EntryType::Link,
        Kind::Symlink => EntryType::Symlink,
        Kind::CharDevice => EntryType::Char,
        Kind::BlockDevice => EntryType::Block,
        Kind::Directory => EntryType::Directory,
        Kind::Fifo => EntryType::Fifo,
    });
    header.set_mode(entry.mode);
    header.set_uid(entry.uid.into());
    header.set_gid(entry.gid.into());
    header.set_mtime(u64::try_from(entry.mtime.0).unwrap_or(0));
    header.set_device_major(entry.device.0)?;
    header.set_device_minor(entry.device.1)?;
    let old = header.as_old_mut();
    for (key, value, field) in
        [("path", &entry.path, &mut old.name), ("linkpath", &entry.link, &mut old.linkname)]
    {
        let count = value.len().min(field.len());
        field[..count].copy_from_slice(&value[..count]);
        if count < value.len() {
            record(pax, key.as_bytes(), value);
        }
    }
    Ok(header)
}

/// Appends a PAX record. The record starts with its total length, which includes the digits of the
/// length itself.
fn record(pax: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let digits = |number: usize| number.ilog10() as usize + 1;
    let rest = key.len() + value.len() + 3;
    let length = rest + digits(rest + digits(rest));
    pax.extend([length.to_string().as_bytes(), b" ", key, b"=", value, b"\n"].concat());
}

/// Runs `fill` on a blocking thread, and streams its entries as an archive. It stops when the
/// receiver is dropped.
pub fn tar_stream(
    fill: impl FnOnce(&mut Sink<'_>) -> io::Result<()> + Send + 'static,
) -> mpsc::Receiver<io::Result<Bytes>> {
    spawn_writer(Box::new(fill))
}

type Fill = Box<dyn FnOnce(&mut Sink<'_>) -> io::Result<()> + Send>;

fn spawn_writer(fill: Fill) -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    shoal_spawn::spawn_blocking(move || {
        let mut tar = TarWriter(BufWriter::with_capacity(PIECE_BYTES, Pieces(sender.clone())));
        if let Err(err) = fill(&mut |entry, data| tar.put(entry, data)).and_then(|()| tar.finish())
        {
            // A send error is ignored: if the receiver was dropped, nobody needs the error.
            drop(sender.blocking_send(Err(err)));
        }
    });
    receiver
}

struct Pieces(mpsc::Sender<io::Result<Bytes>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
