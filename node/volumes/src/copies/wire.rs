//! The replication protocol between a primary node and a standby, and the btrfs programs that run
//! at both ends.
//!
//! The standby sends an [`Offer`], and the primary node replies with a [`Plan`]. Unless the standby
//! already has the planned snapshot, [`Piece`]s follow. The standby replies `()` once the copy is
//! usable. Either side aborts by dropping the stream.

use crate::context::REASON_CHARS_MAX;
use crate::error::{Result, VolumeError};
use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal_model::codec::Added;
use shoal_model::primitives::error::printable;
use shoal_model::volume::status::Serial;
use shoal_transport::{RpcStream, StreamError};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStdout, Command};

/// The maximum size of one piece of the output of `btrfs send`. It equals the capacity of a pipe.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// A standby's description of its copy, sent at the start of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    /// The snapshots that the standby can use as the parent of an incremental transfer, the newest
    /// first.
    pub(super) snapshots: Vec<String>,
    /// The serial number of the transfer that delivered the standby's copy.
    #[serde(default, with = "Added::<10, 294>")]
    pub(super) serial: Option<Serial>,
}

/// Describes the snapshot that the standby should have after the transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The snapshot's id. It is random, so that two different snapshots never get the same name.
    pub(super) snapshot: u128,
    /// The parent for an incremental transfer, chosen from the standby's offer. With `None`,
    /// everything is sent.
    pub(super) parent: Option<String>,
    /// The time since the volume was last known to match the snapshot, measured after the offer has
    /// arrived. The standby subtracts it from a time taken before it sent the offer, so neither a
    /// delay nor a wrong clock makes a copy look newer than it is.
    pub(super) age: Duration,
    /// The serial of the transfer that follows. A move has none.
    #[serde(default, with = "Added::<10, 295>")]
    pub(super) serial: Option<Serial>,
}

/// A part of the output of `btrfs send`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Piece {
    Data(Bytes),
    /// `btrfs send` has succeeded, and this is the checksum of all its output.
    End(Checksum),
}

/// Detects bytes that were lost or changed between `btrfs send` and `btrfs receive`. TLS keeps
/// third parties out, and a hostile primary node could send a matching hash for any data, so a
/// cryptographic hash would only halve the speed.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    bytes: u64,
    crc32: u32,
}

impl Checksum {
    pub(super) fn add(&mut self, data: &[u8]) {
        self.bytes += data.len() as u64;
        self.crc32 = zlib_rs::crc32::crc32(self.crc32, data);
    }
}

/// The name of a snapshot on every node's disk.
pub(super) fn name(snapshot: u128) -> String {
    format!("{snapshot:032x}")
}

/// Parses a snapshot's [`name`] back into its id.
pub(super) fn id(name: &str) -> Option<u128> {
    u128::from_str_radix(name, 16).ok()
}

pub(super) async fn next<T: DeserializeOwned>(stream: &mut RpcStream) -> Result<T> {
    Ok(stream.recv().await?.ok_or(StreamError::Truncated)?)
}

/// Reads the next chunk of the output of `btrfs send`, and adds it to `checksum`. Returns `None` at
/// the end of the output.
pub(super) async fn read_piece(
    output: &mut Option<ChildStdout>,
    checksum: &mut Checksum,
) -> Result<Option<Bytes>> {
    let broken = || VolumeError::Unavailable("the output of `btrfs send` can't be read".to_owned());
    let mut data = BytesMut::with_capacity(PIECE_BYTES_MAX);
    output.as_mut().ok_or_else(broken)?.read_buf(&mut data).await.map_err(|_| broken())?;
    checksum.add(&data);
    Ok((!data.is_empty()).then(|| data.freeze()))
}

/// Starts a program with pipes for all three streams. It is killed when it is dropped.
pub(super) fn start(command: std::process::Command) -> Result<Child> {
    let mut command = Command::from(command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.kill_on_drop(true).spawn().map_err(VolumeError::disk("start", "btrfs"))
}

/// Waits for a program to exit.
///
/// # Errors
/// Returns only [`VolumeError::Failed`], which contains the program's own error message.
pub(super) async fn outcome(mut child: Child, what: &str) -> Result<()> {
    let mut stderr = Vec::new();
    let ended = async {
        if let Some(mut errors) = child.stderr.take() {
            (&mut errors).take(REASON_CHARS_MAX as u64).read_to_end(&mut stderr).await?;
            tokio::io::copy(&mut errors, &mut tokio::io::sink()).await?;
        }
        child.wait().await
    };
    let end = match ended.await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(err) => err.to_string(),
    };
    let stderr =
        printable(&String::from_utf8_lossy(&stderr).trim().replace('\n', "; "), REASON_CHARS_MAX);
    // Error 5 is EIO, which btrfs returns for a block with a wrong checksum.
    let damage = if stderr.contains("send ioctl failed with -5:") {
        "the volume itself has unreadable files, so do not delete its backups or its earlier \
         data; "
    } else {
        ""
    };
    Err(VolumeError::Failed(format!("{damage}`btrfs {what}` failed ({end}): {stderr}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check(
            "volume-snapshot",
            &[message::<Offer>("Offer"), message::<Plan>("Plan"), message::<Piece>("Piece")],
        );
    }
}
