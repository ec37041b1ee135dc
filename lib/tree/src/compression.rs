//! Detects an archive's compression and decompresses it.

use super::filter::Filter;
use flate2::bufread::GzDecoder;
use std::io::{self, BufRead, Cursor, Read};

/// The largest zstd window that is accepted, as a power of two: 128 MiB, the format's own
/// recommendation.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;
/// Number of leading bytes needed to detect a stream's compression.
pub const MAGIC_BYTES: u64 = 6;
/// Maximum bytes decompressed just to reach the checksum. A small input can expand almost without
/// limit.
const REST_BYTES_MAX: u64 = 1 << 30;

/// Returns a reader that decompresses an archive in any format that Docker supports.
///
/// The checksum comes last, so the content is only verified once it has been read to the end: see
/// [`read_rest`].
pub fn decompressed<'a>(mut source: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let magic = magic(&mut source)?;
    let compression = Compression::of(&magic);
    let whole = Cursor::new(magic).chain(source);
    match compression {
        Ok(compression) => compression.decoder(whole),
        Err(ForeignCompression { program }) => Ok(Box::new(Filter::start(program, whole)?)),
    }
}

/// Reads what follows the end of an archive, so that the decompressor compares its checksum.
///
/// # Errors
/// The stream is damaged or cut short, or it goes on for more than 1 GiB.
pub fn read_rest(content: &mut dyn Read) -> io::Result<()> {
    if !reaches_end(content)? {
        let text = format!("more than {REST_BYTES_MAX} bytes follow the end of the archive");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(())
}

/// Discards up to [`REST_BYTES_MAX`] further bytes, and returns whether the content ended within
/// that limit.
pub(crate) fn reaches_end(content: &mut dyn Read) -> io::Result<bool> {
    Ok(io::copy(&mut content.take(REST_BYTES_MAX + 1), &mut io::sink())? <= REST_BYTES_MAX)
}

/// Reads the leading bytes that [`Compression::of`] needs.
pub fn magic(source: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut magic = Vec::new();
    source.take(MAGIC_BYTES).read_to_end(&mut magic).map(|_| magic)
}

/// How a layer is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

/// A compression format that is allowed for archives, but not for layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data is compressed with {program}")]
pub struct ForeignCompression {
    /// The name of the compression format, which is also the program that decompresses it.
    pub program: &'static str,
}

impl Compression {
    /// The compression of data that begins with `magic`.
    ///
    /// # Errors
    /// A layer can't have that compression.
    pub fn of(magic: &[u8]) -> Result<Self, ForeignCompression> {
        match magic {
            [0x1f, 0x8b, ..] => Ok(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Ok(Self::Zstd),
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Ok(Self::Zstd),
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A'] => {
                Err(ForeignCompression { program: "bzip2" })
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Err(ForeignCompression { program: "xz" }),
            _ => Ok(Self::None),
        }
    }

    /// Wraps `source` in a reader that decompresses it.
    pub fn decoder<'a>(self, source: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
        Ok(match self {
            Self::None => Box::new(source),
            Self::Gzip => Box::new(Gzip { member: Some(GzDecoder::new(source)) }),
            Self::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(source)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
        })
    }

    /// The OCI media type of a layer with this compression.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::None => "application/vnd.oci.image.layer.v1.tar",
            Self::Gzip => "application/vnd.oci.image.layer.v1.tar+gzip",
            Self::Zstd => "application/vnd.oci.image.layer.v1.tar+zstd",
        }
    }
}

/// A reader that decompresses all members of a gzip stream in sequence. Like the `gzip` program, it
/// ignores zeros after the last member, because some tar programs pad their output to whole blocks.
struct Gzip<R> {
    /// The decoder of the current member, or `None` at the end of the stream.
    member: Option<GzDecoder<R>>,
}

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let has_next = skip_zeros(member.get_mut())?;
            let ended = self.member.take().filter(|_| has_next);
            self.member = ended.map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Skips zero bytes, and returns whether any data follows them.
fn skip_zeros(source: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let available = source.fill_buf()?;
        let zeros = available.iter().take_while(|byte| **byte == 0).count();
        if zeros == 0 {
            return Ok(!available.is_empty());
        }
        source.consume(zeros);
    }
}
