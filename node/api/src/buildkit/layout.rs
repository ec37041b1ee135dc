//! OCI layouts in directories of the client: the daemon's end of containerd's service `Content`, as far as builds use it.

use bytes::Bytes;
use serde_json::Value;
use shoal_image::{Digest, Image, ImageStore};
use shoal_transport::buildkit::{
    COMMIT, LAYOUT_HEADER, PIECE_BYTES, READ_BLOB, TOP, WRITE_BLOB, random_id,
};
use shoal_transport::grpc::{Channel, Result, Status, code};
use shoal_transport::protobuf::message;
use std::io;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

// The actions of a write, before its `COMMIT`.
const STAT: u64 = 0;
const WRITE: u64 = 1;

pub(crate) async fn read(
    channel: &Channel,
    layout: String,
    digest: &Digest,
    to: &mpsc::Sender<io::Result<Bytes>>,
) -> Result<()> {
    let (output, mut input) = channel.call(READ_BLOB, &[(LAYOUT_HEADER, layout)]).await?;
    // A refusal may come first, and says more.
    drop(output.send(message().put(1, digest.to_string())).await);
    drop(output);
    while let Some(piece) = input.next().await? {
        to.send(Ok(piece.bytes(2))).await.map_err(|_| Status::cancelled())?;
    }
    Ok(())
}

/// Sends the blobs that the layout lacks, and returns the descriptor of the top one.
pub(crate) async fn put_image(
    channel: &Channel,
    layout: &str,
    store: &ImageStore,
    image: &Image,
) -> Result<Value> {
    let (blobs, top) = store.variants(image).map_err(io::Error::other)?.layout();
    for (number, digest) in blobs.iter().enumerate() {
        let kind = if number + 1 == blobs.len() { TOP } else { "blob" };
        let file = File::from_std(store.open_blob(digest).map_err(io::Error::other)?);
        match write(channel, layout, kind, digest, file).await {
            Ok(()) | Err(Status { code: code::ALREADY_EXISTS, .. }) => {}
            Err(status) => return Err(status),
        }
    }
    Ok(top)
}

/// Each message gets an answer.
async fn write(
    channel: &Channel,
    layout: &str,
    kind: &str,
    digest: &Digest,
    mut file: File,
) -> Result<()> {
    let headers = [(LAYOUT_HEADER, layout.to_owned())];
    let (output, mut input) = channel.call(WRITE_BLOB, &headers).await?;
    let (name, total) = (format!("{kind}-{}", random_id()), file.metadata().await?.len());
    let head = message().put(2, name).number(3, total).put(4, digest.to_string());
    let (mut buffer, mut action, mut offset, mut count) =
        (vec![0_u8; PIECE_BYTES], STAT, 0_u64, 0_usize);
    loop {
        let request = head.clone().number(1, action).number(5, offset).put(6, &buffer[..count]);
        drop(output.send(request).await);
        input.one().await?;
        if action == COMMIT {
            drop(output);
            return input.end().await;
        }
        offset += count as u64;
        count = file.read(&mut buffer).await?;
        action = if count == 0 { COMMIT } else { WRITE };
    }
}
