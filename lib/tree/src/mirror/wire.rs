//! Frames on a stream: `u32 LE length | value`, in the model's codec. A piece that is sent is
//! followed by its bytes.

use super::attributes::XATTRS_BYTES_MAX;
use super::files::invalid;
use super::reader::Target;
use super::step::{Digest, HashFunction, PIECE_BYTES_MAX, Step};
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::codec;
use std::io::{self, BufReader, Read, Write};

const FRAME_BYTES_MAX: usize = 2 * XATTRS_BYTES_MAX;
/// Memory limit for a decoded frame, as measured by the codec's generous estimate.
const DECODED_BYTES_MAX: usize = 16 * FRAME_BYTES_MAX;
/// Frames are buffered until they represent this many bytes. Chunks whose content is not sent count
/// too, because the peer has to verify them.
const BATCH_BYTES: usize = 256 << 10;

/// A connection to the other side.
pub trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// The stream during one pass. The two sides take turns, so reading ahead never consumes data of
/// the next pass.
pub(super) struct Wire<'a> {
    stream: BufReader<&'a mut dyn Stream>,
    batch: Vec<u8>,
    /// Total size of the chunks that the batch refers to without including their content.
    named_bytes: usize,
    /// Whether the content of chunks that the peer lacks is sent.
    has_content: bool,
    /// The hash function for chunk digests. It is SHA-256 until both sides agree on another.
    pub(super) hash: HashFunction,
}

impl<'a> Wire<'a> {
    pub(super) fn new(stream: &'a mut dyn Stream, has_content: bool) -> Self {
        let stream = BufReader::with_capacity(BATCH_BYTES, stream);
        Self { stream, batch: Vec::new(), named_bytes: 0, has_content, hash: HashFunction::Sha256 }
    }

    pub(super) fn send(&mut self, value: &impl Serialize, data: &[u8]) -> io::Result<()> {
        let frame = codec::encode(value).map_err(io::Error::other)?;
        self.batch.extend_from_slice(&u32::try_from(frame.len()).unwrap_or(u32::MAX).to_le_bytes());
        self.batch.extend_from_slice(&frame);
        self.batch.extend_from_slice(data);
        if self.batch.len() + self.named_bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        let stream = self.stream.get_mut();
        stream.write_all(&self.batch)?;
        self.batch.clear();
        self.named_bytes = 0;
        stream.flush()
    }

    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut header = [0; 4];
        self.fill(&mut header)?;
        let length = u32::from_le_bytes(header) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(invalid("a frame is too long"));
        }
        let mut frame = vec![0; length];
        self.fill(&mut frame)?;
        let decoded = codec::decode_within(DECODED_BYTES_MAX, &frame);
        decoded.map(|(value, _)| value).map_err(|_| invalid("a frame can't be decoded"))
    }

    /// Receives one step, and stores its payload in `data`.
    pub(super) fn receive_step(&mut self, data: &mut Vec<u8>) -> io::Result<Step> {
        let step = self.receive()?;
        if let Step::Piece { length, is_sent: true, .. } = step {
            if length as usize > PIECE_BYTES_MAX {
                return Err(invalid("a piece is too long"));
            }
            if data.len() != length as usize {
                *data = vec![0; length as usize];
            }
            self.fill(data)?;
        }
        Ok(step)
    }

    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.stream.read_exact(buffer).map_err(|err| match err.kind() {
            kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the peer ended the copy"),
            _ => err,
        })
    }
}

impl Target for Wire<'_> {
    fn step(&mut self, step: Step) -> io::Result<()> {
        self.send(&step, &[])
    }

    fn piece(
        &mut self,
        offset: u64,
        data: &[u8],
        known: &[Digest],
    ) -> io::Result<(bool, Option<Digest>)> {
        let digest = self.hash.digest(offset, data);
        let is_sent = self.has_content && known.binary_search(&digest).is_err();
        self.named_bytes += if is_sent { 0 } else { data.len() };
        let step = Step::Piece { offset, length: data.len() as u32, digest, is_sent };
        self.send(&step, if is_sent { data } else { &[] })?;
        Ok((is_sent, Some(digest)))
    }
}
