//! Packs the user's files into an archive while it is being uploaded.

use crate::client::Chunks;
use crate::error::{CliError, Result};
use futures_util::{StreamExt, stream};
use shoal_tree::local::{Node, Root};
use shoal_tree::{
    Entry, IgnoreRules, Kind, Packer, Sink, TreeNode as _, join, path_of, tar_stream,
};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

/// Size of each chunk of an archive that is uploaded to the daemon.
const PIECE_BYTES: usize = 256 << 10;

pub(crate) fn pieces(reader: Box<dyn AsyncRead + Send + Unpin>) -> Chunks {
    ReaderStream::with_capacity(reader, PIECE_BYTES).boxed()
}

/// An archive in which `source` is called `name`. Links are not followed.
pub(crate) fn pack(source: PathBuf, name: PathBuf) -> Chunks {
    chunks(move |sink| {
        let top = Node::at(&source)?;
        let mut packer = Packer::new(sink);
        top.walk(&mut |path, node| {
            let name = join(name.as_os_str().as_bytes(), path);
            let failed = |err| {
                let whole = join(source.as_os_str().as_bytes(), path);
                io::Error::other(format!("failed to send `{}`: {err}", path_of(&whole).display()))
            };
            if !name.is_empty() {
                packer.add(&name, node).map_err(failed)?;
            }
            Ok(true)
        })
    })
}

/// Returns an archive of a directory, without the files that its `.dockerignore` excludes. Files
/// are read lazily.
pub(crate) fn directory(dir: &Path) -> Result<Chunks> {
    let root = Root::open(dir).map_err(CliError::file("open the context", dir))?;
    let fill = move |sink: &mut Sink<'_>| {
        let text = root.read(Path::new(".dockerignore"), u64::MAX)?.unwrap_or_default();
        let mut packer = Packer::new(sink);
        IgnoreRules::parse(&String::from_utf8_lossy(&text))?
            .walk(&root.top()?, &mut |path, node| packer.add(path, node))
    };
    Ok(stream::once(async { chunks(fill) }).flatten().boxed())
}

/// Returns a small archive of the given (name, content) pairs. Each file has mode 0600.
pub(crate) fn private_files(files: Vec<(String, Vec<u8>)>) -> Chunks {
    chunks(|sink| {
        files.into_iter().try_for_each(|(name, bytes)| {
            let entry = Entry { size: bytes.len() as u64, ..Entry::new(name, Kind::File, 0o600) };
            sink(entry, &mut bytes.as_slice())
        })
    })
}

/// Returns an archive of the entries that `fill` produces. An error from `fill` aborts the request.
pub(crate) fn chunks(
    fill: impl FnOnce(&mut Sink<'_>) -> io::Result<()> + Send + 'static,
) -> Chunks {
    let mut tar = tar_stream(fill);
    stream::poll_fn(move |cx| tar.poll_recv(cx)).boxed()
}
