//! Execs that outlive their daemon. `shoal streams` waits for them, and later daemons find them in
//! `execs/`.
//!
//! Different Shoal versions share that directory, so its format must not change
//! (docs/explanations/shim-and-netd.md).

use crate::config::TerminalSize;
use crate::container::exec_output::Exited;
use crate::container::stdio::Output;
use crate::disk::{self, Durability};
use crate::error::{EngineError, Result};
use crate::info::ExecId;
use crate::requests::ExecConfig;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use shoal_runtime::{ExecHandle, StreamFd, fd_message};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// The exit code of an exec whose shim exited together with the container. All of the container's
/// processes were killed in that case.
pub(crate) const EXIT_KILLED: i32 = 137;
/// The exit code of an exec if `shoal streams` was killed, or could not write the real one.
const EXIT_UNKNOWN: i32 = 255;
const TABLE_FILE: &str = "table.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct ExecRecord {
    pub(crate) id: ExecId,
    pub(crate) config: ExecConfig,
    pub(crate) pid: u32,
    /// The exit code, or `None` if the exec was still running.
    pub(crate) code: Option<i32>,
}

/// The `execs/` directory of one container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExecDir(PathBuf);

impl ExecDir {
    pub(crate) fn of(container: &Path) -> Self {
        Self(container.join("execs"))
    }

    pub(crate) fn load(&self) -> Result<Vec<ExecRecord>> {
        Ok(disk::read_record(&self.0.join(TABLE_FILE))?.unwrap_or_default())
    }

    /// Saves the table, and deletes the files of execs whose exit codes are now in it.
    pub(crate) fn save(&self, table: &[ExecRecord]) -> Result<()> {
        disk::create_dir_all(&self.0, 0o700)?;
        disk::write_record(&self.0.join(TABLE_FILE), &table, Durability::Cached)?;
        for entry in std::fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let needed = table.iter().any(|exec| exec.code.is_none() && name.starts_with(&exec.id));
            if !needed && name != TABLE_FILE {
                std::fs::remove_file(entry.path())
                    .map_err(EngineError::disk("remove", entry.path()))?;
            }
        }
        Ok(())
    }

    pub(crate) fn code(&self, id: &str) -> Option<i32> {
        let bytes = shoal_atomic_file::state::read(&self.exit_path(id)).ok()?;
        str::from_utf8(&bytes).ok()?.parse().ok()
    }

    /// Waits for the exit code.
    pub(crate) async fn wait(&self, id: &str) -> i32 {
        // The result is ignored, because every outcome means that `shoal streams` no longer has the
        // exec.
        drop(self.ask(id, &[]).await);
        self.code(id).unwrap_or(EXIT_UNKNOWN)
    }

    pub(crate) async fn resize(&self, id: &str, size: TerminalSize) -> io::Result<()> {
        self.ask(id, &[size.width.to_le_bytes(), size.height.to_le_bytes()].concat()).await
    }

    pub(crate) fn listen(&self, id: &str) -> io::Result<Listener> {
        let listener = UnixListener::bind(socket_path(&File::open(&self.0)?, id))?;
        listener.set_nonblocking(true)?;
        Ok(Listener(listener))
    }

    /// Sends `request` to the socket of a kept exec, and waits for the connection to close. There
    /// is no other response.
    async fn ask(&self, id: &str, request: &[u8]) -> io::Result<()> {
        let mut socket = UnixStream::connect(socket_path(&File::open(&self.0)?, id)).await?;
        socket.write_all(request).await?;
        socket.read_to_end(&mut Vec::new()).await.map(drop)
    }

    fn exit_path(&self, id: &str) -> PathBuf {
        self.0.join(format!("{id}.exit"))
    }
}

/// The path of an exec's socket through `/proc/self/fd`, because the real path is too long for a
/// socket address.
fn socket_path(dir: &File, id: &str) -> String {
    format!("/proc/self/fd/{}/{id}.sock", dir.as_raw_fd())
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Listener(#[serde(with = "fd_message")] UnixListener);

/// A running exec that its engine has handed over.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeptExec {
    pub(crate) id: ExecId,
    pub(crate) dir: ExecDir,
    pub(crate) handle: ExecHandle,
    /// The exec's socket, or `None` if the disk is full. The exec and its streams continue either
    /// way.
    pub(crate) listener: Option<Listener>,
    /// The exec's terminal. It is kept open, because closing it would hang up the program.
    pub(crate) terminal: Option<StreamFd>,
    pub(crate) detached: bool,
}

/// The execs that this process has taken over from an engine.
#[derive(Debug, Default)]
pub struct KeptExecs(BTreeMap<ExecId, Exited>);

impl KeptExecs {
    /// Takes over a running exec. The returned future serves the exec until it ends, and records
    /// its exit code.
    pub fn keep(&mut self, exec: KeptExec) -> BoxFuture<'static, io::Result<()>> {
        let KeptExec { id, dir, mut handle, listener, terminal, detached } = exec;
        let (running, exited) = Exited::new();
        self.0.insert(id.clone(), exited.clone());
        Box::pin(async move {
            let _running = running;
            if detached && let Some(terminal) = &terminal {
                crate::container::exec_output::discard(terminal.try_clone()?, exited);
            }
            let terminal = Arc::new(terminal);
            let serving = shoal_spawn::spawn(serve(listener, Arc::clone(&terminal)));
            let code = handle.wait().await.map_or(EXIT_KILLED, |exit| exit.code).to_string();
            let written =
                disk::write_file(&dir.exit_path(&id), code.as_bytes(), 0o600, Durability::Cached);
            serving.abort();
            written.map_err(io::Error::other)
        })
    }

    /// Reconnects deserialized output to its exec. If the exec is not kept here, it has already
    /// exited.
    pub fn resume(&self, output: &mut Output) {
        if let Some(exec) = &mut output.exec {
            exec.exited = self.0.get(&exec.id).cloned().unwrap_or_default();
        }
    }
}

async fn serve(listener: Option<Listener>, terminal: Arc<Option<StreamFd>>) -> io::Result<()> {
    let listener = tokio::net::UnixListener::from_std(listener.ok_or(io::ErrorKind::NotFound)?.0)?;
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (mut socket, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}
        let terminal = Arc::clone(&terminal);
        connections.spawn(
            async move {
                let width = socket.read_u16_le().await?;
                let height = socket.read_u16_le().await?;
                terminal.iter().try_for_each(|terminal| terminal.resize(width, height))
            }
            .boxed(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_first_version_are_read() {
        let root = tempfile::tempdir().unwrap();
        let table = r#"{"version":1,"record":[{"id":"a","config":{"cmd":["sh"],"tty":true},"pid":7,"code":null}]}"#;
        std::fs::create_dir(root.path().join("execs")).unwrap();
        std::fs::write(root.path().join("execs/table.json"), table).unwrap();
        std::fs::write(root.path().join("execs/a.exit"), "42").unwrap();
        let dir = ExecDir::of(root.path());
        let exec = dir.load().unwrap().remove(0);
        assert_eq!((exec.pid, exec.config.tty, dir.code(&exec.id)), (7, true, Some(42)));
    }
}
