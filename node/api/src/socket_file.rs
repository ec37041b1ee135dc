//! The file of a unix socket of the API: who may use it, and whether it stays for the next daemon.

use crate::socket_keeper::{self, SocketInode, parked_path, remove};
use shoal_spawn::AbortOnDropHandle;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

/// The delay before a `socket-keeper` that has exited is restarted.
const KEEPER_RESTART_PAUSE: Duration = Duration::from_millis(500);

/// The file of a socket that this daemon listens on. Dropping it frees the path.
pub struct SocketFile {
    file: SocketInode,
    listener: OwnedFd,
    /// The connection to the `socket-keeper` that the socket came from, until [`Self::keep`].
    inherited: Option<UnixStream>,
    keeping: Option<AbortOnDropHandle<()>>,
    needed: bool,
}

impl SocketFile {
    /// Puts a listening socket at `path`: the previous daemon's if a `socket-keeper` has it, or
    /// else a new one. It becomes visible only with its final group and permissions. No daemon may
    /// be listening there. Blocks.
    pub(crate) fn open(
        path: &Path,
        gid: Option<u32>,
        mode: u32,
        kept: Option<(OwnedFd, UnixStream)>,
    ) -> io::Result<(UnixListener, Self)> {
        let path = std::path::absolute(path)?;
        make_space(&path)?;
        let parked = parked_path(&path);
        let (listener, inherited, hidden) = match kept.filter(|_| parked.exists()) {
            Some((listener, connection)) => (listener, Some(connection), parked),
            None => {
                let temporary = path.with_added_extension(std::process::id().to_string());
                remove(&parked).and_then(|()| remove(&temporary))?;
                (UnixListener::bind(&temporary)?.into(), None, temporary)
            }
        };
        socket_keeper::set_mode(&hidden, mode)?;
        let gid = gid.unwrap_or_else(|| nix::unistd::getegid().as_raw());
        std::os::unix::fs::lchown(&hidden, None, Some(gid))?;
        let inode = hidden.symlink_metadata()?.ino();
        std::fs::rename(&hidden, &path)?;
        let file = SocketInode { path, inode };
        let needed = inherited.is_some();
        Ok((
            listener.try_clone()?.into(),
            Self { file, listener, inherited, keeping: None, needed },
        ))
    }

    /// Hands the socket to a `socket-keeper` process, so that it survives a crash of this daemon. A
    /// failure is logged.
    pub fn keep(&mut self) {
        let file = self.file.clone();
        let inherited = self.inherited.take();
        let keeper = inherited.map_or_else(|| socket_keeper::start(&file, &self.listener), Ok);
        let listener = self.listener.try_clone();
        self.keeping = Some(AbortOnDropHandle::new(shoal_spawn::spawn(async move {
            if let Err(err) = async { replace_keepers(&file, &listener?, keeper?).await }.await {
                tracing::error!(
                    %err,
                    path = %file.path.display(),
                    "failed to start `socket-keeper`: containers that mount the socket lose it \
                     when the daemon restarts"
                );
            }
        })));
    }

    /// Sets whether a container may have the socket file mounted. If so, dropping this value leaves
    /// the socket with its `socket-keeper`. If not, the `socket-keeper` exits. Initially, only a
    /// socket inherited from the previous daemon counts as needed.
    pub fn set_needed(&mut self, needed: bool) {
        self.needed = needed;
    }

    /// Whether a bind mount is stale: its `source` now refers to this socket, but the file at
    /// `mounted` is a different socket.
    pub fn has_replaced(&self, source: &Path, mounted: &Path) -> bool {
        let is_own = |file: &std::fs::Metadata| file.ino() == self.file.inode;
        mounted.symlink_metadata().is_ok_and(|file| file.file_type().is_socket() && !is_own(&file))
            && source.metadata().is_ok_and(|file| is_own(&file))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let freed = match self.needed {
            true => self.file.park(),
            false if self.file.is_published() => remove(&self.file.path),
            false => Ok(()),
        };
        if let Err(err) = freed {
            tracing::warn!(%err, path = %self.file.path.display(), "failed to remove the API socket");
        }
    }
}

/// Starts a new `socket-keeper` whenever one ends, for as long as the file is there.
async fn replace_keepers(
    file: &SocketInode,
    listener: &OwnedFd,
    mut keeper: UnixStream,
) -> io::Result<()> {
    loop {
        keeper.set_nonblocking(true)?;
        socket_keeper::closed(tokio::net::UnixStream::from_std(keeper)?).await;
        tokio::time::sleep(KEEPER_RESTART_PAUSE).await;
        if !file.is_published() {
            return Ok(());
        }
        keeper = socket_keeper::start(file, listener)?;
        tracing::warn!(path = %file.path.display(), "`socket-keeper` exited, and was restarted");
    }
}

/// Frees the socket's path. Bind-mounting a missing socket leaves an empty directory at that path.
/// A file that contains data is never replaced.
fn make_space(socket: &Path) -> io::Result<()> {
    match socket.symlink_metadata().map(|file| file.file_type()) {
        Ok(kind) if kind.is_dir() => std::fs::remove_dir(socket),
        Ok(kind) if kind.is_socket() || kind.is_symlink() => Ok(()),
        Ok(kind) if kind.is_file() && socket.metadata()?.len() == 0 => Ok(()),
        Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
        Err(_) => socket.parent().map_or(Ok(()), std::fs::create_dir_all),
    }
}
