//! The layout of the store's files, and how new files are published.
//!
//! Everything is created under `tmp/`, synced, and renamed to its final path. So anything at its
//! final path is complete, and anything left under `tmp/` after a crash is garbage.

use shoal_model::image::digest::{Algorithm, DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::hash::{Hasher, sha256};
use shoal_tree::disk::{Pace, WRITE_BACK_BYTES, is_disk_full, start_write_back};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

static ZEROS: [u8; 4096] = [0; 4096];

/// An error from reading or writing the store's files.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    /// A file system operation failed.
    #[error("failed to {action} `{}`", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("no space left on the disk of `{}`: remove images or enlarge the file system", path.display())]
    DiskFull {
        /// The file being written.
        path: PathBuf,
    },
    /// A blob does not match the digest in its name.
    #[error("blob `{}` is damaged (its content has the digest {found}): pull or load the image \
         again", path.display())]
    Damaged {
        path: PathBuf,
        /// The digest of the actual content.
        found: Digest,
    },
    /// A blob is missing from the store.
    #[error("blob `{}` is missing: pull or load the image again", path.display())]
    Missing {
        /// The path at which the missing content should be.
        path: PathBuf,
    },
    /// New content does not match the requested digest.
    #[error("content has the digest {found}, but {expected} was expected")]
    WrongDigest { expected: Digest, found: Digest },
    /// A document is over [`DOCUMENT_BYTES_MAX`].
    #[error(
        "`{digest}` has {size} bytes, more than the limit of {DOCUMENT_BYTES_MAX} for a manifest or configuration"
    )]
    DocumentTooLarge { digest: Digest, size: u64 },
}

impl ContentError {
    /// Wraps an I/O error with the failed action and its path. A full disk gets its own variant.
    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>, err: io::Error) -> Self {
        let path = path.into();
        if is_disk_full(&err) {
            return Self::DiskFull { path };
        }
        Self::Io { action, path, err }
    }
}

/// The directories of one store.
#[derive(Debug)]
pub(crate) struct Content {
    root: PathBuf,
    root_dir: File,
    next_tmp: AtomicU64,
}

impl Content {
    /// Creates the store's directories, and empties `tmp/`.
    pub(crate) fn open(root: &Path) -> Result<Arc<Self>, ContentError> {
        for dir in ["blobs/sha256", "blobs/sha512", "snapshots", "l", "empty"] {
            make_dir(&root.join(dir))?;
        }
        let tmp = root.join("tmp");
        remove_tree(&tmp)?;
        make_dir(&tmp)?;
        let root_dir = File::open(root).map_err(|err| ContentError::io("open", root, err))?;
        Ok(Arc::new(Self { root: root.to_owned(), root_dir, next_tmp: AtomicU64::new(0) }))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn blobs_dir(&self, algorithm: Algorithm) -> PathBuf {
        self.root.join("blobs").join(algorithm.name())
    }

    pub(crate) fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.blobs_dir(digest.algorithm()).join(digest.hex())
    }

    pub(crate) fn snapshots_dir(&self) -> PathBuf {
        self.root.join("snapshots")
    }

    pub(crate) fn links_dir(&self) -> PathBuf {
        self.root.join("l")
    }

    pub(crate) fn has_blob(&self, digest: &Digest) -> bool {
        self.blob_path(digest).is_file()
    }

    /// A unique name under `tmp/`.
    pub(crate) fn tmp_path(&self) -> PathBuf {
        let number = self.next_tmp.fetch_add(1, Ordering::Relaxed);
        self.root.join("tmp").join(number.to_string())
    }

    /// Syncs the store's file system. Everything written to it so far is on disk when this returns.
    pub(crate) fn sync(&self) -> Result<(), ContentError> {
        nix::unistd::syncfs(&self.root_dir)
            .map_err(|err| ContentError::io("sync", &self.root, err.into()))
    }

    /// Starts a blob whose digest is computed while it is written.
    pub(crate) fn stage_blob(
        self: &Arc<Self>,
        algorithm: Algorithm,
    ) -> Result<BlobStage, ContentError> {
        let path = self.tmp_path();
        let file = OpenOptions::new()
            .write(true)
            .read(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(|err| ContentError::io("create", &path, err))?;
        Ok(BlobStage {
            content: Arc::clone(self),
            tmp: TmpPath(path),
            file,
            hasher: Hasher::new(algorithm),
            bytes: 0,
            written_back: 0,
            pace: Pace::default(),
        })
    }

    /// Stores a manifest or configuration and returns its digest; durable when this returns.
    pub(crate) fn put_document(self: &Arc<Self>, bytes: &[u8]) -> Result<Digest, ContentError> {
        let digest = sha256(bytes);
        if self.has_blob(&digest) && self.read_document(&digest).is_ok() {
            return Ok(digest);
        }
        let mut stage = self.stage_blob(Algorithm::Sha256)?;
        stage.write(bytes)?;
        let staged = stage.finish();
        staged.sync()?;
        staged.publish()?;
        sync_dir(&self.blobs_dir(Algorithm::Sha256))?;
        Ok(digest)
    }

    /// Reads a small blob and checks its digest.
    pub(crate) fn read_document(&self, digest: &Digest) -> Result<Vec<u8>, ContentError> {
        let path = self.blob_path(digest);
        let file = self.open_blob(digest)?;
        let mut bytes = Vec::new();
        file.take(DOCUMENT_BYTES_MAX + 1)
            .read_to_end(&mut bytes)
            .map_err(|err| ContentError::io("read", &path, err))?;
        if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
            return Err(ContentError::DocumentTooLarge {
                digest: digest.clone(),
                size: bytes.len() as u64,
            });
        }
        let mut hasher = Hasher::new(digest.algorithm());
        hasher.update(&bytes);
        let found = hasher.finish();
        if found != *digest {
            return Err(ContentError::Damaged { path, found });
        }
        Ok(bytes)
    }

    /// Opens a blob without checking it.
    pub(crate) fn open_blob(&self, digest: &Digest) -> Result<File, ContentError> {
        let path = self.blob_path(digest);
        File::open(&path).map_err(|err| match err.kind() {
            io::ErrorKind::NotFound => ContentError::Missing { path },
            _ => ContentError::io("open", path, err),
        })
    }
}

/// A blob that is being written; removed again unless it is published.
#[derive(Debug)]
pub(crate) struct BlobStage {
    content: Arc<Content>,
    tmp: TmpPath,
    file: File,
    hasher: Hasher,
    bytes: u64,
    written_back: u64,
    pace: Pace,
}

impl BlobStage {
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        // Long runs of zeros become holes: a tar may be padded with gigabytes of them.
        let is_hole = bytes.len() >= ZEROS.len()
            && bytes.chunks(ZEROS.len()).all(|part| ZEROS.starts_with(part));
        let written = if is_hole {
            self.file.set_len(self.bytes + bytes.len() as u64)
        } else {
            let admitted = self.pace.admit(&self.file, bytes.len() as u64);
            admitted.and_then(|()| self.file.write_all_at(bytes, self.bytes))
        };
        written.map_err(|err| ContentError::io("write", &self.tmp.0, err))?;
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Calls [`start_write_back`] whenever enough data has accumulated. Meant for a blob that will
    /// be synced.
    pub(crate) fn write_back(&mut self) {
        if self.bytes - self.written_back >= WRITE_BACK_BYTES {
            self.written_back = self.bytes;
            start_write_back(&self.file);
        }
    }

    pub(crate) fn finish(self) -> StagedBlob {
        StagedBlob {
            digest: self.hasher.finish(),
            bytes: self.bytes,
            content: self.content,
            file: Some(self.file),
            tmp: self.tmp,
        }
    }
}

/// A complete blob under its temporary name.
#[derive(Debug)]
pub(crate) struct StagedBlob {
    pub(crate) digest: Digest,
    pub(crate) bytes: u64,
    content: Arc<Content>,
    /// The open file, or `None` once it has been closed.
    file: Option<File>,
    tmp: TmpPath,
}

impl StagedBlob {
    /// Closes the file, because an archive may contain more files than a process may have open.
    pub(crate) fn closed(mut self) -> Self {
        self.file = None;
        self
    }

    pub(crate) fn path(&self) -> &Path {
        &self.tmp.0
    }

    pub(crate) fn sync(&self) -> Result<(), ContentError> {
        // A closed file can be reopened for the sync, because the kernel delivers an unreported
        // writeback error to the next opener.
        let synced = match &self.file {
            Some(file) => file.sync_all(),
            None => File::open(&self.tmp.0).and_then(|file| file.sync_all()),
        };
        synced.map_err(|err| ContentError::io("sync", &self.tmp.0, err))
    }

    /// Renames the blob to its final path. The caller must sync the blob before, and the directory
    /// afterwards.
    pub(crate) fn publish(self) -> Result<(), ContentError> {
        let path = self.content.blob_path(&self.digest);
        fs::rename(&self.tmp.0, &path).map_err(|err| ContentError::io("rename", path, err))
    }
}

/// A path under `tmp/` that is removed recursively on drop. After a rename there is nothing to
/// remove.
#[derive(Debug)]
pub(crate) struct TmpPath(pub(crate) PathBuf);

impl Drop for TmpPath {
    fn drop(&mut self) {
        if let Err(err) = remove_tree(&self.0) {
            tracing::warn!(path = %self.0.display(), %err, "temporary file could not be removed");
        }
    }
}

/// Removes a file or a directory tree without following links. A missing path is not an error.
pub(crate) fn remove_tree(path: &Path) -> Result<(), ContentError> {
    shoal_tree::remove_tree(path).map_err(|err| ContentError::io("remove", path, err))
}

/// Creates a directory and its parents, accessible only to the owner.
pub(crate) fn make_dir(path: &Path) -> Result<(), ContentError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|err| ContentError::io("create", path, err))
}

/// Makes renames in a directory durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), ContentError> {
    shoal_atomic_file::sync_dir(path).map_err(|err| ContentError::io("sync", path, err))
}
