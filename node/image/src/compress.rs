//! Compresses a layer on all CPUs. The bytes depend only on the layer, not on the number of
//! threads.

use crate::content::{BlobStage, Content, ContentError, StagedBlob};
use flate2::{Compress, FlushCompress};
use shoal_model::image::digest::{Algorithm, Digest};
use shoal_model::image::hash::Hasher;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, mpsc};

/// Blocks are compressed independently. Changing the block size or the compression level changes
/// the digest of every layer.
const BLOCK_BYTES: u64 = 1 << 20;
const GZIP_LEVEL: u32 = 2;
/// This must not exceed 4, because `.cargo/config.toml` builds zstd without the strategies of
/// higher levels.
const ZSTD_LEVEL: i32 = 3;
const THREADS_MAX: usize = 8;
/// A gzip header for the deflate method, without a file name or a timestamp.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
const DEFLATE_LAST_BLOCK: [u8; 2] = [3, 0];

/// How a push compresses the layers that are not compressed yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Codec {
    #[default]
    Gzip,
    Zstd,
}

impl Codec {
    /// The codec's name in media types and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }

    fn block(self, plain: &[u8]) -> io::Result<Vec<u8>> {
        if self == Self::Zstd {
            return zstd::bulk::compress(plain, ZSTD_LEVEL);
        }
        // The flush ends on a byte boundary, so that the blocks can be concatenated into one
        // stream.
        let mut packed = Vec::with_capacity(plain.len() + plain.len() / 4 + 64);
        let mut deflate = Compress::new(flate2::Compression::new(GZIP_LEVEL), false);
        deflate.compress_vec(plain, &mut packed, FlushCompress::Sync)?;
        if deflate.total_in() == plain.len() as u64 && packed.len() < packed.capacity() {
            Ok(packed)
        } else {
            Err(io::Error::other("a compressed block exceeds its bound"))
        }
    }
}

/// Writes the compressed form of a blob to a temporary file, and verifies the blob. Blocks. Returns
/// `None` if `wanted` has returned false in the meantime.
pub(crate) fn compress(
    content: &Arc<Content>,
    blob: &Digest,
    codec: Codec,
    wanted: &dyn Fn() -> bool,
) -> Result<Option<StagedBlob>, ContentError> {
    let file = content.open_blob(blob)?;
    let path = content.blob_path(blob);
    let failed = |err| ContentError::io("compress", &path, err);
    let size = file.metadata().map_err(failed)?.len();
    let blocks = size.div_ceil(BLOCK_BYTES).max(1) as usize;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = threads.min(THREADS_MAX).min(blocks);
    let mut out = Joined::begin(content.stage_blob(Algorithm::Sha256)?, codec, blob.algorithm())?;
    std::thread::scope(|scope| {
        let mut results = Vec::new();
        for first in 0..threads {
            let (sender, receiver) = mpsc::sync_channel(1);
            let file = &file;
            let work = move || {
                let mut own = (first..blocks).step_by(threads);
                own.all(|number| sender.send(block(file, size, number, codec)).is_ok())
            };
            std::thread::Builder::new().spawn_scoped(scope, work).map_err(failed)?;
            results.push(receiver);
        }
        for next in results.iter().cycle().take(blocks) {
            if !wanted() {
                return Ok(None);
            }
            let done = next.recv().map_err(io::Error::other).and_then(|done| done);
            out.add(done.map_err(failed)?)?;
        }
        match out.finish()? {
            (staged, found) if found == *blob => Ok(Some(staged)),
            (_, found) => Err(ContentError::Damaged { path: path.clone(), found }),
        }
    })
}

struct Block {
    plain: Vec<u8>,
    packed: Vec<u8>,
}

fn block(file: &File, size: u64, number: usize, codec: Codec) -> io::Result<Block> {
    let at = number as u64 * BLOCK_BYTES;
    let mut plain = vec![0; BLOCK_BYTES.min(size - at) as usize];
    file.read_exact_at(&mut plain, at)?;
    Ok(Block { packed: codec.block(&plain)?, plain })
}

/// Concatenates the blocks in order, as one gzip member or as a sequence of zstd frames.
struct Joined {
    stage: BlobStage,
    plain: Hasher,
    /// For gzip only, the CRC and the size of the input, modulo 4 GiB.
    checksum: Option<(u32, u32)>,
}

impl Joined {
    fn begin(mut stage: BlobStage, codec: Codec, plain: Algorithm) -> Result<Self, ContentError> {
        if codec == Codec::Gzip {
            stage.write(&GZIP_HEADER)?;
        }
        let checksum = (codec == Codec::Gzip).then_some((0, 0));
        Ok(Self { stage, plain: Hasher::new(plain), checksum })
    }

    fn add(&mut self, block: Block) -> Result<(), ContentError> {
        self.plain.update(&block.plain);
        if let Some((sum, size)) = &mut self.checksum {
            *sum = zlib_rs::crc32::crc32(*sum, &block.plain);
            *size = size.wrapping_add(block.plain.len() as u32);
        }
        self.stage.write(&block.packed)
    }

    /// Returns the compressed blob, and the digest of the uncompressed input.
    fn finish(mut self) -> Result<(StagedBlob, Digest), ContentError> {
        if let Some((sum, size)) = self.checksum {
            let [sum, size] = [sum, size].map(u32::to_le_bytes);
            self.stage.write(&[&DEFLATE_LAST_BLOCK[..], &sum, &size].concat())?;
        }
        Ok((self.stage.finish(), self.plain.finish()))
    }
}
