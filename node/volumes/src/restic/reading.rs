//! The calls of restic that only rehearsals and single files need. They take no lock.

use super::{Call, Restic, VOLUME, WORK_SILENCE_MAX};
use crate::error::Result;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

const CHUNK_BYTES_MAX: usize = 256 << 10;

impl Restic {
    /// Gives all calls a low priority for processors and disks.
    pub(crate) fn in_background(mut self) -> Self {
        self.jail.gives_way = true;
        self
    }

    /// Sends a file of a volume's snapshot to `chunks`. Only success means that all of it was sent,
    /// and has its hashes.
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
                        .map_err(|_| self.failure("read", "the reader has gone"))?,
                    Err(err) => return Err(self.failure("read", &err.to_string())),
                }
            }
        };
        let finish = async { Result::Ok(process.finish(call.silence_max).await) };
        let (ended, ()) = tokio::try_join!(finish, copy)?;
        self.check("read a file from", &ended)
    }
}
