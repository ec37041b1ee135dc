//! Turns a layer's byte stream into a staged snapshot, which is not visible yet.
//!
//! Hashing, storing, decompressing, hashing again and unpacking happen in one pass over the stream,
//! on one blocking thread per layer, with no more of the layer in memory than a few buffers.

use crate::content::{BlobStage, Content, ContentError, StagedBlob, TmpPath};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shoal_model::image::digest::{Algorithm, Digest};
use shoal_model::image::hash::Hasher;
use shoal_tree::compression::{Compression, magic};
use shoal_tree::disk::READ_BYTES;
use shoal_tree::unpack::{UnpackError, UnpackLimits, Unpacked, unpack};
use shoal_tree::{TarError, TarReader};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;

/// Maximum number of downloaded chunks that are queued for the unpacking thread.
pub(crate) const DOWNLOAD_CHUNKS_MAX: usize = 32;

/// Why a layer could not be stored or unpacked.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The layer's tar could not be unpacked.
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// The blob does not match the digest in the manifest.
    #[error("layer has the digest {found}, but its manifest specifies {expected}")]
    BlobDigest {
        /// The digest that the manifest names.
        expected: Digest,
        /// Computed from the received data.
        found: Digest,
    },
    /// The unpacked tar does not match the digest in the image configuration.
    #[error(
        "layer unpacks to the digest {found}, but the image configuration specifies {expected}"
    )]
    DiffId {
        /// The digest that the configuration names.
        expected: Digest,
        /// Computed from the received data.
        found: Digest,
    },
    /// The blob is larger than the size in the manifest.
    #[error("layer has more than the {expected} bytes that its manifest specifies")]
    TooLong {
        /// The size that the manifest names.
        expected: u64,
    },
    /// The data is compressed in a format that is not used for container layers.
    #[error("layer is compressed with {name}, which is not supported (gzip and zstd are)")]
    Compression { name: &'static str },
    /// Reading the layer's bytes failed.
    #[error("failed to read the layer")]
    Read(#[source] io::Error),
    /// The caller cancelled the operation.
    #[error("cancelled")]
    Cancelled,
    /// The worker thread panicked or was cancelled.
    #[error("the unpacking thread failed")]
    Thread(#[source] tokio::task::JoinError),
}

/// Where a layer's bytes come from.
pub(crate) enum LayerInput {
    /// A download. The channel closes when the download ends, and delivers an error first if the
    /// download failed.
    Stream(mpsc::Receiver<Result<Bytes, io::Error>>),
    /// A file on this machine.
    File(File),
    /// A file that was just written, with the digest that was computed while writing it.
    Hashed(File, Digest),
}

/// The work to do for a layer.
pub(crate) struct LayerJob {
    pub(crate) source: LayerInput,
    /// The digest of the bytes, if known beforehand.
    pub(crate) blob: Option<Digest>,
    /// How many bytes there are, if known beforehand.
    pub(crate) blob_bytes: Option<u64>,
    /// The digest of the tar, if known beforehand.
    pub(crate) diff_id: Option<Digest>,
    /// Whether the bytes are kept as a new blob.
    pub(crate) keep: bool,
    pub(crate) limits: UnpackLimits,
    pub(crate) cancelled: Arc<AtomicBool>,
    /// Called with the number of compressed bytes read so far.
    pub(crate) on_bytes: Box<dyn FnMut(u64) + Send>,
}

/// A layer that is complete and verified, under temporary names.
pub(crate) struct StagedLayer {
    pub(crate) blob: Option<StagedBlob>,
    pub(crate) blob_digest: Digest,
    pub(crate) blob_bytes: u64,
    pub(crate) diff_id: Digest,
    pub(crate) media_type: &'static str,
    pub(crate) info: SnapshotInfo,
    pub(crate) unpacked: Unpacked,
    pub(crate) dir: TmpPath,
}

/// Reads, verifies and unpacks one layer; blocks. Leaves nothing behind when it fails.
pub(crate) fn stage_layer(
    content: &Arc<Content>,
    job: LayerJob,
) -> Result<StagedLayer, LayerError> {
    let dir = TmpPath(content.tmp_path());
    let tree = dir.0.join("fs");
    crate::content::make_dir(&tree)?;
    set_root_mode(&tree)?;
    let algorithm = job.blob.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
    let stage = job.keep.then(|| content.stage_blob(algorithm)).transpose()?;
    let mut intake = Intake::new(job.source, stage, algorithm, job.cancelled, job.on_bytes);
    intake.bytes_max = job.blob_bytes;
    let diff_algorithm = job.diff_id.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
    let unpacked = decode_and_unpack(&mut intake, diff_algorithm, &tree, &job.limits);
    // The blob's digest also covers any bytes after the compressed tar.
    let unpacked = unpacked.and_then(|unpacked| {
        drain(&mut intake).map_err(LayerError::Read)?;
        Ok(unpacked)
    });
    // A stream error takes precedence, because it explains any error from the unpacker.
    if let Some(failure) = intake.failure.take() {
        return Err(failure);
    }
    let unpacked = match unpacked {
        Ok(unpacked) => unpacked,
        // If the blob is corrupt, report that, and not the decoding error that the corruption
        // caused.
        Err(err) => return Err(intake.blame(job.blob, err)),
    };
    let (blob, blob_digest, blob_bytes) = intake.finish()?;
    if let Some(expected) = job.blob
        && expected != blob_digest
    {
        return Err(LayerError::BlobDigest { expected, found: blob_digest });
    }
    let diff_id = unpacked.diff_id.unwrap_or_else(|| blob_digest.clone());
    if let Some(expected) = job.diff_id
        && expected != diff_id
    {
        return Err(LayerError::DiffId { expected, found: diff_id });
    }
    Ok(StagedLayer {
        blob,
        blob_digest,
        blob_bytes,
        diff_id,
        media_type: unpacked.compression.media_type(),
        info: unpacked.info,
        unpacked: unpacked.unpacked,
        dir,
    })
}

/// Makes the tree's root directory readable by all users in a container.
fn set_root_mode(tree: &std::path::Path) -> Result<(), ContentError> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(tree, std::fs::Permissions::from_mode(0o755))
        .map_err(|err| ContentError::io("set the mode of", tree, err))
}

struct Decoded {
    /// The digest of the tar. It is `None` if that equals the blob's digest, as it does for an
    /// uncompressed tar.
    diff_id: Option<Digest>,
    compression: Compression,
    info: SnapshotInfo,
    unpacked: Unpacked,
}

fn decode_and_unpack(
    intake: &mut Intake,
    algorithm: Algorithm,
    tree: &std::path::Path,
    limits: &UnpackLimits,
) -> Result<Decoded, LayerError> {
    let magic = magic(intake).map_err(LayerError::Read)?;
    let compression =
        Compression::of(&magic).map_err(|err| LayerError::Compression { name: err.program })?;
    let is_same_as_blob = compression == Compression::None && algorithm == intake.algorithm;
    let whole = Cursor::new(magic).chain(&mut *intake);
    let decoder = compression.decoder(whole).map_err(LayerError::Read)?;
    let mut counted = Counted {
        inner: decoder,
        hasher: (!is_same_as_blob).then(|| Hasher::new(algorithm)),
        bytes: 0,
        bytes_max: limits.total_bytes_max,
        over: false,
    };
    let unpacked = unpack_all(&mut counted, tree, limits);
    let Counted { inner, hasher, over, .. } = counted;
    drop(inner);
    if over {
        return Err(LayerError::Unpack(UnpackError::Limit {
            what: "bytes",
            limit: limits.total_bytes_max,
        }));
    }
    let unpacked = unpacked?;
    let diff_id = hasher.map(Hasher::finish);
    Ok(Decoded {
        diff_id,
        compression,
        info: SnapshotInfo {
            bytes: unpacked.bytes,
            entries: unpacked.entries,
            opaque_root: unpacked.opaque_root,
        },
        unpacked,
    })
}

fn unpack_all<R: Read>(
    counted: &mut Counted<R>,
    tree: &std::path::Path,
    limits: &UnpackLimits,
) -> Result<Unpacked, LayerError> {
    let mut tar = TarReader::new(BufReader::with_capacity(READ_BYTES, counted));
    let unpacked = unpack(&mut tar, tree, limits)?;
    // The digest covers the padding behind the end marker too.
    drain(tar.source()).map_err(|err| LayerError::Unpack(TarError::Read(err).into()))?;
    Ok(unpacked)
}

fn drain(source: &mut impl BufRead) -> io::Result<()> {
    loop {
        let count = source.fill_buf()?.len();
        if count == 0 {
            return Ok(());
        }
        source.consume(count);
    }
}

/// A reader that hashes, counts and stores the compressed bytes as they are read.
struct Intake {
    source: LayerInput,
    chunk: Bytes,
    file_buffer: Vec<u8>,
    stage: Option<BlobStage>,
    algorithm: Algorithm,
    hasher: Option<Hasher>,
    bytes: u64,
    bytes_max: Option<u64>,
    cancelled: Arc<AtomicBool>,
    on_bytes: Box<dyn FnMut(u64) + Send>,
    failure: Option<LayerError>,
}

impl Intake {
    fn new(
        source: LayerInput,
        stage: Option<BlobStage>,
        algorithm: Algorithm,
        cancelled: Arc<AtomicBool>,
        on_bytes: Box<dyn FnMut(u64) + Send>,
    ) -> Self {
        let needs_hasher = stage.is_none() && !matches!(source, LayerInput::Hashed(..));
        Self {
            source,
            chunk: Bytes::new(),
            file_buffer: vec![0; READ_BYTES],
            hasher: needs_hasher.then(|| Hasher::new(algorithm)),
            algorithm,
            stage,
            bytes: 0,
            bytes_max: None,
            cancelled,
            on_bytes,
            failure: None,
        }
    }

    fn next_chunk(&mut self) -> Result<Bytes, LayerError> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(LayerError::Cancelled);
        }
        let chunk = match &mut self.source {
            LayerInput::Stream(receiver) => match receiver.blocking_recv() {
                Some(chunk) => chunk.map_err(LayerError::Read)?,
                None if self.cancelled.load(Ordering::Relaxed) => {
                    return Err(LayerError::Cancelled);
                }
                None => Bytes::new(),
            },
            LayerInput::File(file) | LayerInput::Hashed(file, _) => {
                let count = file.read(&mut self.file_buffer).map_err(LayerError::Read)?;
                Bytes::copy_from_slice(&self.file_buffer[..count])
            }
        };
        self.bytes += chunk.len() as u64;
        if let Some(expected) = self.bytes_max
            && self.bytes > expected
        {
            return Err(LayerError::TooLong { expected });
        }
        if let Some(stage) = &mut self.stage {
            stage.write(&chunk)?;
            stage.write_back();
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&chunk);
        }
        if !chunk.is_empty() {
            (self.on_bytes)(self.bytes);
        }
        Ok(chunk)
    }

    /// Returns a digest mismatch if the bytes are not the expected ones, since that is then the
    /// cause of `err`. Otherwise returns `err`.
    fn blame(mut self, expected: Option<Digest>, err: LayerError) -> LayerError {
        let local = !matches!(err, LayerError::Unpack(UnpackError::Tar(_)) | LayerError::Read(_));
        let Some(expected) = expected else { return err };
        if local || drain(&mut self).is_err() {
            return self.failure.take().unwrap_or(err);
        }
        match self.finish() {
            Ok((_, found, _)) if found != expected => LayerError::BlobDigest { expected, found },
            _ => err,
        }
    }

    fn finish(self) -> Result<(Option<StagedBlob>, Digest, u64), LayerError> {
        match (self.stage, self.hasher, self.source) {
            (Some(stage), ..) => {
                let staged = stage.finish();
                let digest = staged.digest.clone();
                let bytes = staged.bytes;
                Ok((Some(staged), digest, bytes))
            }
            (None, Some(hasher), _) => Ok((None, hasher.finish(), self.bytes)),
            (None, None, LayerInput::Hashed(_, digest)) => Ok((None, digest, self.bytes)),
            (None, None, _) => Err(LayerError::Cancelled),
        }
    }
}

impl BufRead for Intake {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.chunk.is_empty() {
            if self.failure.is_some() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            match self.next_chunk() {
                Ok(chunk) => self.chunk = chunk,
                Err(failure) => {
                    self.failure = Some(failure);
                    return Err(io::ErrorKind::BrokenPipe.into());
                }
            }
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, count: usize) {
        bytes::Buf::advance(&mut self.chunk, count);
    }
}

impl Read for Intake {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.consume(count);
        Ok(count)
    }
}

/// A reader that hashes the decompressed bytes and limits their size.
struct Counted<R> {
    inner: R,
    hasher: Option<Hasher>,
    bytes: u64,
    bytes_max: u64,
    over: bool,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&buffer[..count]);
        }
        self.bytes += count as u64;
        if self.bytes > self.bytes_max {
            self.over = true;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(count)
    }
}

/// Metadata of an unpacked layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotInfo {
    /// Bytes of file content.
    pub(crate) bytes: u64,
    /// The number of entries in the layer's tar archive.
    pub(crate) entries: u64,
    /// Whether the layer hides everything below it.
    pub(crate) opaque_root: bool,
}
