//! Packs the user's files while the request that carries them is under way.

use crate::client::Chunks;
use crate::error::{CliError, Result};
use futures_util::StreamExt;
use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, PipeWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::io::AsyncRead;
use tokio::task::JoinHandle;
use tokio_util::io::ReaderStream;

/// Bytes of one piece of an archive on its way to the daemon.
const PIECE_BYTES: usize = 256 << 10;

pub(crate) fn pieces(reader: Box<dyn AsyncRead + Send + Unpin>) -> Chunks {
    ReaderStream::with_capacity(reader, PIECE_BYTES).boxed()
}

/// An archive in which `source` is called `name`, and the outcome of packing it. Links are not followed.
pub(crate) fn pack(source: PathBuf, name: PathBuf) -> Result<(Chunks, JoinHandle<Result<()>>)> {
    let (reader, writer) = io::pipe().map_err(CliError::io("create a pipe"))?;
    let packing = tokio::task::spawn_blocking(move || {
        let archive = tar::Builder::new(BufWriter::with_capacity(PIECE_BYTES, writer));
        let mut packer = Packer { archive, first_names: HashMap::new() };
        packer.tree(&source, &name)?;
        let finished = packer.archive.into_inner().and_then(|mut out| out.flush());
        finished.map_err(CliError::file("pack", &source))
    });
    let reader = tokio::fs::File::from(File::from(OwnedFd::from(reader)));
    Ok((pieces(Box::new(reader)), packing))
}

/// A small archive, from names and contents.
pub(crate) fn private_files(files: Vec<(String, Vec<u8>)>) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, bytes.as_slice())?;
    }
    archive.into_inner()
}

struct Packer {
    archive: tar::Builder<BufWriter<PipeWriter>>,
    /// Of files with several names, by device and inode.
    first_names: HashMap<(u64, u64), PathBuf>,
}

impl Packer {
    fn tree(&mut self, path: &Path, name: &Path) -> Result<()> {
        let failed = || CliError::file("pack", path);
        let found = path.symlink_metadata().map_err(failed())?;
        if !name.as_os_str().is_empty() && !found.file_type().is_socket() {
            self.entry(path, name, &found).map_err(failed())?;
        }
        if found.is_dir() {
            for child in std::fs::read_dir(path).map_err(failed())? {
                let child = child.map_err(failed())?;
                self.tree(&child.path(), &name.join(child.file_name()))?;
            }
        }
        Ok(())
    }

    fn entry(&mut self, path: &Path, name: &Path, found: &Metadata) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_metadata(found);
        header.set_mode(found.mode() & 0o7777);
        header.set_size(0);
        if found.is_symlink() {
            return self.archive.append_link(&mut header, name, path.read_link()?);
        }
        if !found.is_file() {
            header.set_device_major(libc::major(found.rdev()))?;
            header.set_device_minor(libc::minor(found.rdev()))?;
            return self.archive.append_data(&mut header, name, io::empty());
        }
        if found.nlink() > 1 {
            let first = self.first_names.entry((found.dev(), found.ino())).or_insert(name.into());
            if first != name {
                header.set_entry_type(tar::EntryType::Link);
                return self.archive.append_link(&mut header, name, first);
            }
        }
        header.set_size(found.len());
        let mut content = File::open(path)?.take(found.len());
        self.archive.append_data(&mut header, name, &mut content)?;
        if content.limit() == 0 { Ok(()) } else { Err(io::Error::other("it shrank meanwhile")) }
    }
}
