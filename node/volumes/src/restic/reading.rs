//! The restic calls that only restore tests, single-file reads and deployments need. They don't
//! lock the repository.

use super::output::{Trouble, is_denied};
use super::{Call, Restic, VOLUME, WORK_SILENCE_MAX};
use crate::error::{Result, VolumeError};
use shoal_engine::NodeGroup;
use shoal_model::primitives::error::chain;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

const CHUNK_BYTES_MAX: usize = 256 << 10;

impl Restic {
    /// Gives all calls a low CPU and I/O priority.
    pub(crate) fn in_background(mut self, node: &NodeGroup) -> Self {
        self.jail.node = Some(node.clone());
        self.jail.gives_way = true;
        self
    }

    /// Like [`Self::exists`], but with a timeout, for use while a user is waiting.
    ///
    /// # Errors
    /// [`VolumeError::Unavailable`] if the repository does not respond within `limit`. Rejecting
    /// the credentials counts as a response.
    pub(crate) async fn exists_within(&self, limit: Duration) -> Result<bool> {
        let call = Call::reading(&["cat", "config"], WORK_SILENCE_MAX);
        let silent = |err: VolumeError| VolumeError::Unavailable(chain(&err));
        let late = |_| silent(self.failure("open", &format!("no answer within {limit:?}")));
        let (ended, _) = tokio::time::timeout(limit, self.run(&call)).await.map_err(late)??;
        let opened = self.check("open", &ended).map(|()| true);
        match Trouble::of(&ended) {
            Trouble::Missing => Ok(false),
            Trouble::Other if !self.is_directory() && !is_denied(&ended) => opened.map_err(silent),
            _ => opened,
        }
    }

    /// Sends a file from a volume's snapshot to `chunks`. Only a successful return guarantees that
    /// the whole file was sent and matches its hashes.
    pub(crate) async fn dump(
        &self,
        snapshot: &str,
        path: &str,
        chunks: mpsc::Sender<Vec<u8>>,
    ) -> Result<()> {
        let path = format!("{VOLUME}/{}", path.trim_start_matches('/'));
        let call = Call::reading(&["dump", "--", snapshot, &path], WORK_SILENCE_MAX);
        let started = self.jail_for(&call).start().await;
        let (mut process, _, mut stdout) = started.map_err(|err| self.unstarted(&err))?;
        let copy = async move {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
                match stdout.read_buf(&mut chunk).await {
                    Ok(0) => return Ok(()),
                    Ok(_) => chunks
                        .send(chunk)
                        .await
                        .map_err(|_| self.failure("read", "the reader has disconnected"))?,
                    Err(err) => return Err(self.failure("read", &err.to_string())),
                }
            }
        };
        let finish = async { Result::Ok(process.finish(call.silence_max, false).await) };
        let (ended, ()) = tokio::try_join!(finish, copy)?;
        self.check("read a file from", &ended)
    }
}
