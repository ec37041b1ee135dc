//! The sender's side: encodes a stream as a delta.

use crate::format::{
    CHUNK_BYTES_AVERAGE, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, COPY, END, FINGERPRINT_BYTES,
    Fingerprint, LITERAL, MAGIC, fingerprint,
};
use fastcdc::v2020::FastCDC;
use std::collections::HashMap;
use std::ops::Range;

/// Maximum number of chunks in one copy step. A longer run is split, so that the receiver can work
/// while the sender is still reading.
const RUN_CHUNKS_MAX: usize = 256;

/// Turns a stream into a delta, piece by piece.
pub struct Encoder {
    /// The chunks of the base, in their order.
    base: Vec<Fingerprint>,
    positions: HashMap<Fingerprint, u32>,
    /// The buffered bytes that have not been split into chunks yet.
    uncut: Vec<u8>,
    /// The pending run of base chunks, which has not been written as a step yet.
    run: Range<u32>,
    output: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder. `fingerprints` is the receiver's
    /// [`Base::fingerprints`](crate::Base::fingerprints). If it is empty, the delta contains the
    /// whole stream, and applies to any base.
    pub fn new(fingerprints: &[u8]) -> Self {
        let base = fingerprints.as_chunks::<FINGERPRINT_BYTES>().0.to_vec();
        let positions = base.iter().copied().zip(0..u32::MAX).collect();
        let output = [&MAGIC[..], &fingerprint(fingerprints)[..]].concat();
        Self { base, positions, uncut: Vec::new(), run: 0..0, output }
    }

    /// Takes the next bytes of the stream, and returns the next bytes of the delta, which may be
    /// none.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.uncut.extend_from_slice(bytes);
        // Cut only while a maximum-size chunk is buffered. Otherwise chunk boundaries would depend
        // on how the input was split across calls.
        self.cut_while_there_are(CHUNK_BYTES_MAX);
        std::mem::take(&mut self.output)
    }

    /// Ends the stream, and returns the last bytes of the delta.
    pub fn finish(mut self) -> Vec<u8> {
        self.cut_while_there_are(1);
        self.end_run();
        self.output.push(END);
        self.output
    }

    fn cut_while_there_are(&mut self, bytes_min: usize) {
        let mut uncut = std::mem::take(&mut self.uncut);
        let mut done = 0;
        for chunk in FastCDC::new(&uncut, CHUNK_BYTES_MIN, CHUNK_BYTES_AVERAGE, CHUNK_BYTES_MAX) {
            if uncut.len() - done < bytes_min {
                break;
            }
            self.add(&uncut[done..done + chunk.length]);
            done += chunk.length;
        }
        uncut.drain(..done);
        self.uncut = uncut;
    }

    fn add(&mut self, chunk: &[u8]) {
        let own = fingerprint(chunk);
        if self.base.get(self.run.end as usize) == Some(&own) && self.run.len() < RUN_CHUNKS_MAX {
            self.run.end += 1;
            return;
        }
        self.end_run();
        if let Some(&position) = self.positions.get(&own) {
            self.run = position..position + 1;
            return;
        }
        self.output.push(LITERAL);
        self.output.extend((chunk.len() as u32).to_le_bytes());
        self.output.extend_from_slice(chunk);
    }

    fn end_run(&mut self) {
        if !self.run.is_empty() {
            self.output.push(COPY);
            self.output.extend(self.run.start.to_le_bytes());
            self.output.extend((self.run.end - self.run.start).to_le_bytes());
            self.run.start = self.run.end;
        }
    }
}
