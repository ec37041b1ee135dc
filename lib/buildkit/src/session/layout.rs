//! OCI layouts in the user's directories: the client's end of containerd's service `Content`.

use crate::grpc::{Call, Result, Status, code};
use crate::names::{PIECE_BYTES, TOP, random_id};
use crate::proto::content::{ReadRequest, ReadResponse, WriteAction, WriteRequest};
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, replace, sync_dir};
use shoal_model::image::digest::{DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::hash::Hasher;
use shoal_tree::TreeNode as _;
use shoal_tree::local::{Node, Root};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const TAG_ANNOTATION: &str = "org.opencontainers.image.ref.name";

/// A layout's `index.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Index {
    schema_version: u32,
    manifests: Vec<IndexEntry>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IndexEntry {
    media_type: String,
    digest: String,
    size: u64,
    annotations: Option<BTreeMap<String, String>>,
}

/// Returns the digest of the image with this tag in an OCI layout. Without a tag, returns the
/// digest of the only image, or else of `latest`.
pub fn top_of(dir: &Path, tag: Option<&str>) -> Option<String> {
    let index = Root::open(dir).ok()?.read(Path::new("index.json"), DOCUMENT_BYTES_MAX).ok()??;
    let Index { manifests, .. } = serde_json::from_slice(&index).ok()?;
    let takes_any = tag.is_none() && manifests.len() == 1;
    let found = manifests.into_iter().find(|entry| {
        let own = entry.annotations.as_ref().and_then(|all| all.get(TAG_ANNOTATION));
        takes_any || own.is_some_and(|own| own == tag.unwrap_or("latest"))
    });
    Some(found?.digest)
}

/// Parses a digest, and returns it with the blob's relative path. The daemon can supply only a
/// digest, so the path can't leave the layout.
fn blob_path(digest: &str) -> Result<(Digest, PathBuf)> {
    let digest: Digest = digest.parse().map_err(|_| Status::invalid("a digest is malformed"))?;
    let path = Path::new("blobs").join(digest.algorithm().name()).join(digest.hex());
    Ok((digest, path))
}

/// Opens a blob. The layout is untrusted, so links are resolved inside it, and only regular files
/// are read.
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

/// Creates a blob's parent directories. A symlink among them would redirect the write outside the
/// layout.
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

pub(super) async fn serve_read(dir: PathBuf, mut call: Call) -> Result<()> {
    let (_, path) = blob_path(&call.input.one::<ReadRequest>().await?.digest)?;
    let (mut file, mut buffer) = (File::from_std(open_blob(&dir, &path)?), vec![0; PIECE_BYTES]);
    while let count @ 1.. = file.read(&mut buffer).await? {
        call.output.send(ReadResponse { data: buffer[..count].to_vec().into() }).await?;
    }
    Ok(())
}

/// Serves a call that writes a blob. A top-level manifest becomes the layout's only image, tagged
/// `latest`.
pub(super) async fn serve_write(dir: PathBuf, mut call: Call) -> Result<()> {
    let first: WriteRequest = call.input.one().await?;
    let (digest, path) = blob_path(&first.expected)?;
    let is_top = first.name.starts_with(TOP);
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
    call.output.send(()).await
}

/// Writes the index that points to the top-level blob, after syncing the directory entries of all
/// blobs. Blocks.
fn write_index(dir: &Path, digest: &Digest, size: u64) -> io::Result<()> {
    let blobs = dir.join("blobs");
    sync_dir(&blobs.join(digest.algorithm().name()))?;
    sync_dir(&blobs)?;
    // Two builds may export to the same layout, but `replace` allows only one writer. A failure to
    // lock is ignored, because some file systems have no locks.
    let turn = std::fs::File::open(dir)?;
    drop(turn.lock());
    let top = IndexEntry {
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        digest: digest.to_string(),
        size,
        annotations: Some([(TAG_ANNOTATION.to_owned(), "latest".to_owned())].into()),
    };
    let index = serde_json::to_string(&Index { schema_version: 2, manifests: vec![top] })?;
    for (name, text) in
        [("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#), ("index.json", &index)]
    {
        replace(&dir.join(name), text.as_bytes(), 0o666, Durability::Synced)?;
    }
    Ok(())
}

/// Receives a blob, and returns its size. Replies to every message except the last.
async fn receive(
    call: &mut Call,
    mut next: WriteRequest,
    digest: &Digest,
    to: &Path,
) -> Result<u64> {
    let mut file = File::create_new(to).await?;
    let mut hasher = Hasher::new(digest.algorithm());
    loop {
        hasher.update(&next.data);
        file.write_all(&next.data).await?;
        if next.action() == WriteAction::Commit {
            break;
        }
        call.output.send(()).await?;
        next = call.input.one().await?;
    }
    if hasher.finish() != *digest {
        return Err(Status::invalid(format!("blob {digest} does not match its digest")));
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
        let dir = tempfile::tempdir().unwrap();
        let digest = Digest::from_sha256([1; 32]);
        std::fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| write_index(dir.path(), &digest, 7).unwrap());
            }
        });
        assert_eq!(top_of(dir.path(), Some("latest")), Some(digest.to_string()));
        assert_eq!(top_of(dir.path(), Some("other")), None);
        assert_eq!(dir.path().read_dir().unwrap().count(), 3);
    }
}
