//! OCI layouts in directories of the client: both ends of containerd's service `Content`, as far as builds use it.

use super::grpc::{Call, Channel, Result, Status, code};
use super::proto::{Message, message};
use super::table::random_id;
use bytes::Bytes;
use serde_json::{Value, json};
use shoal_atomic_file::{Durability, replace, sync_dir};
use shoal_engine::image::tree::{Node, Root};
use shoal_engine::image::{Digest, Hasher, Image, ImageStore};
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

pub(crate) const READ_BLOB: &str = "/containerd.services.content.v1.Content/Read";
pub(crate) const WRITE_BLOB: &str = "/containerd.services.content.v1.Content/Write";
pub(crate) const LAYOUT_HEADER: &str = "buildkit-attachable-store-id";
const PIECE_BYTES: usize = 1 << 20;
/// The name of a write starts like this if the blob is the top of an image.
const TOP: &str = "manifest";

// The actions of a write.
const STAT: u64 = 0;
const WRITE: u64 = 1;
const COMMIT: u64 = 2;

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

/// The daemon names a blob only by a digest, so its path stays inside the layout.
fn blob_path(digest: &str) -> Result<(Digest, PathBuf)> {
    let digest: Digest = digest.parse().map_err(|_| Status::invalid("a digest is malformed"))?;
    let path = Path::new("blobs").join(digest.algorithm().name()).join(digest.hex());
    Ok((digest, path))
}

/// A layout may come from a stranger: links end inside it, and only regular files are read.
fn open_blob(dir: &Path, path: &Path) -> io::Result<std::fs::File> {
    let Some(node) = Root::open(dir)?.follow(path)?.filter(Node::is_file) else {
        let text = format!("`{}` is not a regular file inside `{}`", path.display(), dir.display());
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    };
    node.open()
}

async fn is_intact(dir: &Path, path: &Path, digest: &Digest) -> bool {
    let Ok(mut file) = open_blob(dir, path) else { return false };
    let mut hasher = Hasher::new(digest.algorithm());
    let hash = move || io::copy(&mut file, &mut hasher).map(|_| hasher.finish());
    matches!(shoal_spawn::spawn_blocking(hash).await, Ok(Ok(found)) if found == *digest)
}

/// Makes the directories above a blob. A link among them would lead the write out of the layout.
async fn make_parents(dir: &Path, path: &Path) -> Result<()> {
    let mut parent = dir.to_owned();
    for name in path.with_file_name("").iter() {
        parent.push(name);
        if parent.is_symlink() {
            return Err(Status::invalid(format!("`{}` is a link: remove it", parent.display())));
        }
    }
    Ok(fs::create_dir_all(parent).await?)
}

/// The client's end of a read.
pub(crate) async fn serve_read(dir: PathBuf, mut call: Call) -> Result<()> {
    let (_, path) = blob_path(&call.input.one().await?.text(1))?;
    let (mut file, mut buffer) = (File::from_std(open_blob(&dir, &path)?), vec![0; PIECE_BYTES]);
    while let count @ 1.. = file.read(&mut buffer).await? {
        call.output.send(message().put(2, &buffer[..count])).await?;
    }
    Ok(())
}

/// The client's end of a write. A manifest becomes the layout's only image, as `latest`.
pub(crate) async fn serve_write(dir: PathBuf, mut call: Call) -> Result<()> {
    let first = call.input.one().await?;
    let (digest, path) = blob_path(&first.text(4))?;
    let is_top = first.text(2).starts_with(TOP);
    make_parents(&dir, &path).await?;
    if !is_top && is_intact(&dir, &path, &digest).await {
        return Err(Status::new(code::ALREADY_EXISTS, "the blob is there"));
    }
    let partial = dir.join(format!(".shoal-partial-{}", random_id()));
    let size = match receive(&mut call, first, &digest, &partial).await {
        Ok(size) => size,
        Err(status) => {
            drop(fs::remove_file(&partial).await);
            return Err(status);
        }
    };
    fs::rename(&partial, dir.join(path)).await?;
    if is_top {
        let index = shoal_spawn::spawn_blocking(move || write_index(&dir, &digest, size));
        index.await.map_err(io::Error::other)??;
    }
    call.output.send(message()).await
}

/// Names the top blob, once the names of all blobs are on the disk. Blocks.
fn write_index(dir: &Path, digest: &Digest, size: u64) -> io::Result<()> {
    let blobs = dir.join("blobs");
    sync_dir(&blobs.join(digest.algorithm().name()))?;
    sync_dir(&blobs)?;
    // Two builds may export to one layout, and `replace` wants one writer. Not every file system has locks.
    let turn = std::fs::File::open(dir)?;
    drop(turn.lock());
    let top = json!({
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "digest": digest,
        "size": size,
        "annotations": { "org.opencontainers.image.ref.name": "latest" },
    });
    let version = json!({ "imageLayoutVersion": "1.0.0" });
    let index = json!({ "schemaVersion": 2, "manifests": [top] });
    for (name, document) in [("oci-layout", version), ("index.json", index)] {
        replace(&dir.join(name), document.to_string().as_bytes(), 0o666, Durability::Synced)?;
    }
    Ok(())
}

/// Answers all messages but the last, and returns the bytes of the blob.
async fn receive(call: &mut Call, mut next: Message, digest: &Digest, to: &Path) -> Result<u64> {
    let (mut file, mut hasher) = (File::create_new(to).await?, Hasher::new(digest.algorithm()));
    loop {
        hasher.update(&next.bytes(6));
        file.write_all(&next.bytes(6)).await?;
        if next.number(1) == COMMIT {
            break;
        }
        call.output.send(message()).await?;
        next = call.input.one().await?;
    }
    if hasher.finish() != *digest {
        return Err(Status::invalid(format!("blob {digest} has arrived with another digest")));
    }
    file.flush().await?;
    file.sync_all().await?;
    Ok(file.metadata().await?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_at_the_same_time_leave_a_whole_index() {
        let (dir, digest) = (tempfile::tempdir().unwrap(), Digest::from_sha256([1; 32]));
        std::fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| write_index(dir.path(), &digest, 7).unwrap());
            }
        });
        let index = std::fs::read(dir.path().join("index.json")).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&index).unwrap()["manifests"][0]["size"], 7);
        assert_eq!(dir.path().read_dir().unwrap().count(), 3);
    }
}
