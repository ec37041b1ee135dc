//! Access to OCI layouts on the client's machine: the daemon's side of containerd's `Content`
//! service, as far as builds use it.

use crate::grpc::{Channel, Result, Status, code};
use crate::names::{LAYOUT_HEADER, PIECE_BYTES, READ_BLOB, TOP, WRITE_BLOB, random_id};
use crate::proto::content::{ReadRequest, ReadResponse, WriteAction, WriteRequest};
use bytes::Bytes;
use shoal_model::image::digest::Digest;
use std::io;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

/// Passes the pieces of a blob to `to`. The receiver checks the digest.
pub async fn read(
    channel: &Channel,
    layout: String,
    digest: &Digest,
    to: &mpsc::Sender<io::Result<Bytes>>,
) -> Result<()> {
    let (output, mut input) = channel.call(READ_BLOB, &[(LAYOUT_HEADER, layout)]).await?;
    // Ignore a send error. If the call was refused, the response's status is more informative.
    drop(output.send(ReadRequest { digest: digest.to_string() }).await);
    drop(output);
    while let Some(ReadResponse { data }) = input.next().await? {
        to.send(Ok(data)).await.map_err(|_| Status::cancelled())?;
    }
    Ok(())
}

/// Sends a blob, unless the layout already has it. An image's top-level manifest must be sent after
/// all blobs that it refers to.
pub async fn write(
    channel: &Channel,
    layout: &str,
    digest: &Digest,
    mut file: File,
    is_top: bool,
) -> Result<()> {
    let (output, mut input) =
        channel.call(WRITE_BLOB, &[(LAYOUT_HEADER, layout.to_owned())]).await?;
    let mut request = WriteRequest {
        name: format!("{}-{}", if is_top { TOP } else { "blob" }, random_id()),
        total: file.metadata().await?.len(),
        expected: digest.to_string(),
        ..WriteRequest::default()
    };
    let sending = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            drop(output.send(request.clone()).await);
            input.one::<()>().await?;
            if request.action() == WriteAction::Commit {
                drop(output);
                return input.end().await;
            }
            let count = file.read(&mut buffer).await?;
            request.offset += request.data.len() as u64;
            request.data = Bytes::copy_from_slice(&buffer[..count]);
            request.set_action(if count == 0 { WriteAction::Commit } else { WriteAction::Write });
        }
    };
    match sending.await {
        Err(Status { code: code::ALREADY_EXISTS, .. }) => Ok(()),
        outcome => outcome,
    }
}
