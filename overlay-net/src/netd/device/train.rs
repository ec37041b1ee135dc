//! Batches datagrams of one size for one peer, so that one system call sends them all.

use std::net::SocketAddr;

/// The maximum number of bytes in one system call, which is the payload of the largest IPv4
/// datagram.
const TRAIN_BYTES_MAX: usize = 65_507;
/// The maximum number of datagrams in one system call that every kernel with UDP segmentation
/// accepts.
const DATAGRAMS_MAX: usize = 64;
/// Spare buffer space for one more datagram, large enough for any non-data message.
const SLACK_BYTES: usize = PACKET_SPACE;
const PACKET_SPACE: usize = 65_535 + 64;

/// The destination of a batch of datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) group: usize,
    pub(super) endpoint: SocketAddr,
}

/// A batch that [`Train::send`] emits: its bytes, the size of each datagram, and the destination.
#[derive(Debug)]
pub(super) struct Load<'a> {
    pub(super) to: Destination,
    pub(super) bytes: &'a [u8],
    pub(super) datagram_bytes: usize,
}

/// A batch of datagrams, stored back to back.
#[derive(Debug)]
pub(super) struct Train {
    buffer: Box<[u8]>,
    end: usize,
    datagram_bytes: usize,
    count: usize,
    to: Option<Destination>,
}

impl Train {
    pub(super) fn new() -> Self {
        Self {
            buffer: vec![0; TRAIN_BYTES_MAX + SLACK_BYTES].into_boxed_slice(),
            end: 0,
            datagram_bytes: 0,
            count: 0,
            to: None,
        }
    }

    /// Returns the buffer in which to write the next datagram for `to`, which has at most `bytes`
    /// bytes.
    pub(super) fn slot(
        &mut self,
        to: Destination,
        bytes: usize,
        emit: &mut impl FnMut(Load<'_>),
    ) -> &mut [u8] {
        let full = self.count == DATAGRAMS_MAX || self.end + bytes > TRAIN_BYTES_MAX;
        if self.count > 0 && (full || self.to != Some(to)) {
            self.send(emit);
        }
        self.to = Some(to);
        &mut self.buffer[self.end..self.end + bytes]
    }

    /// Adds the datagram that was written to the slot, whose length is `bytes`.
    pub(super) fn push(&mut self, bytes: usize, emit: &mut impl FnMut(Load<'_>)) {
        if self.count > 0 && bytes > self.datagram_bytes {
            // Start a new batch with this larger datagram. In a batch, only the last datagram may
            // differ in size, and it must be smaller.
            let begin = self.end;
            let to = self.to;
            self.send(emit);
            self.buffer.copy_within(begin..begin + bytes, 0);
            self.to = to;
        }
        if self.count == 0 {
            self.datagram_bytes = bytes;
        }
        self.end += bytes;
        self.count += 1;
        if bytes < self.datagram_bytes {
            self.send(emit);
        }
    }

    /// Sends the pending datagrams.
    pub(super) fn send(&mut self, emit: &mut impl FnMut(Load<'_>)) {
        if let Some(to) = self.to.take()
            && self.count > 0
        {
            emit(Load { to, bytes: &self.buffer[..self.end], datagram_bytes: self.datagram_bytes });
        }
        self.end = 0;
        self.count = 0;
    }
}
