//! Merges consecutive segments into one large packet for the kernel.

use super::packet::{ACK, HEADER_BYTES_MAX, Layout, PSH, Transport, VNET_BYTES, VnetHeader};

/// The packet's offset in the buffer. The kernel's header comes directly before it.
const BASE: usize = 16;
/// Longest IP packet in bytes.
const PACKET_BYTES_MAX: usize = 65_535;
/// Buffer space after the packet for a datagram that has not been examined yet.
const SLACK_BYTES: usize = PACKET_BYTES_MAX + 1;

/// The flow whose segments are being merged, with what its next segment must match.
#[derive(Debug, Clone, Copy)]
struct Flow {
    layout: Layout,
    /// The header of the first segment, without the fields that differ between segments.
    pattern: [u8; HEADER_BYTES_MAX],
    next_sequence: u32,
    segment_bytes: usize,
}

/// Merges the segments of one flow without ever copying a payload. Each packet is decrypted so that
/// its payload directly follows the previous payload. Its header therefore overwrites the end of
/// the previous payload, which is restored once the header has been examined.
#[derive(Debug)]
pub(super) struct Merger {
    buffer: Box<[u8]>,
    /// The buffer offset at which the caller was told to write the next packet.
    slot: usize,
    end: usize,
    count: usize,
    flow: Option<Flow>,
    /// Whether the merged packet is complete, so that no more segments may be appended.
    closed: bool,
    /// A copy of the buffer bytes that the next packet's header overwrites, so that they can be
    /// restored.
    covered: [u8; HEADER_BYTES_MAX],
    /// Whether the kernel accepts merged UDP packets.
    udp: bool,
}

impl Merger {
    pub(super) fn new(udp: bool) -> Self {
        Self {
            buffer: vec![0; BASE + PACKET_BYTES_MAX + SLACK_BYTES].into_boxed_slice(),
            slot: BASE,
            end: BASE,
            count: 0,
            flow: None,
            closed: false,
            covered: [0; HEADER_BYTES_MAX],
            udp,
        }
    }

    /// Returns the buffer for the next packet, which has at most `bytes`. The call must be followed
    /// by [`Merger::accept`] or [`Merger::cancel`].
    pub(super) fn slot(&mut self, bytes: usize, emit: &mut impl FnMut(&[u8])) -> &mut [u8] {
        let fits = self.end + bytes <= BASE + PACKET_BYTES_MAX;
        match self.flow {
            Some(flow) if !self.closed && fits => {
                let header = flow.layout.payload;
                self.slot = self.end - header;
                self.covered[..header].copy_from_slice(&self.buffer[self.slot..self.end]);
            }
            _ => {
                self.flush(emit);
                self.slot = BASE;
            }
        }
        &mut self.buffer[self.slot..self.slot + bytes]
    }

    /// Releases the slot, because no valid packet was written to it.
    pub(super) fn cancel(&mut self) {
        if let Some(flow) = self.flow
            && self.slot != BASE
        {
            self.uncover(flow.layout.payload);
        }
    }

    fn uncover(&mut self, header: usize) {
        let slot = self.slot;
        self.buffer[slot..slot + header].copy_from_slice(&self.covered[..header]);
    }

    /// Accepts the packet of length `bytes` in the slot. It is prepared for merging only if `more`
    /// says that further packets may follow.
    pub(super) fn accept(&mut self, bytes: usize, more: bool, emit: &mut impl FnMut(&[u8])) {
        if self.slot == BASE {
            self.begin(bytes, more);
            return;
        }
        let Some(flow) = &mut self.flow else { return };
        let header = flow.layout.payload;
        let packet = &self.buffer[self.slot..self.slot + bytes];
        if let Some(pushes) = flow.continues_with(packet) {
            let payload = bytes - header;
            flow.next_sequence = flow.next_sequence.wrapping_add(payload as u32);
            self.closed = pushes || payload < flow.segment_bytes;
            let flags_at = BASE + flow.layout.flags_at();
            self.uncover(header);
            if pushes {
                self.buffer[flags_at] |= PSH;
            }
            self.end = self.slot + bytes;
            self.count += 1;
        } else {
            let other = packet.to_vec();
            self.uncover(header);
            self.flush(emit);
            self.buffer[BASE..BASE + bytes].copy_from_slice(&other);
            self.begin(bytes, more);
        }
    }

    fn begin(&mut self, bytes: usize, more: bool) {
        let packet = &self.buffer[BASE..BASE + bytes];
        self.flow = if more { Flow::of(packet, self.udp) } else { None };
        self.closed = self.flow.is_some_and(|flow| flow.pushes(packet));
        self.end = BASE + bytes;
        self.count = 1;
    }

    /// Emits the pending data.
    pub(super) fn flush(&mut self, emit: &mut impl FnMut(&[u8])) {
        if self.count == 0 {
            return;
        }
        let vnet = match self.flow {
            Some(flow) if self.count > 1 => {
                let packet = &mut self.buffer[BASE..self.end];
                flow.layout.set_lengths(packet);
                flow.layout.set_partial_checksum(packet);
                VnetHeader::of_segments(&flow.layout, flow.segment_bytes)
            }
            _ => VnetHeader::default(),
        };
        self.buffer[BASE - VNET_BYTES..BASE].copy_from_slice(&vnet.to_bytes());
        emit(&self.buffer[BASE - VNET_BYTES..self.end]);
        self.count = 0;
        self.flow = None;
        self.closed = false;
        self.end = BASE;
    }
}

/// Returns the packet's header without the fields that differ between the segments of one large
/// packet.
fn pattern(layout: &Layout, packet: &[u8]) -> [u8; HEADER_BYTES_MAX] {
    let mut header = [0; HEADER_BYTES_MAX];
    header[..layout.payload].copy_from_slice(&packet[..layout.payload]);
    if layout.ipv6 {
        header[4..6].fill(0);
    } else {
        header[2..6].fill(0);
        header[10..12].fill(0);
    }
    let checksum = layout.checksum_at();
    header[checksum..checksum + 2].fill(0);
    match layout.transport {
        Transport::Tcp => {
            layout.set_sequence(&mut header, 0);
            header[layout.flags_at()] &= !PSH;
        }
        Transport::Udp => header[layout.transport_at + 4..layout.transport_at + 6].fill(0),
    }
    header
}

impl Flow {
    /// Returns a flow with `packet` as its first segment, or `None` if the packet can't be merged.
    fn of(packet: &[u8], udp: bool) -> Option<Self> {
        let layout = Layout::of(packet)?;
        let segment_bytes = packet.len() - layout.payload;
        let mergeable = match layout.transport {
            Transport::Tcp => packet[layout.flags_at()] & !PSH == ACK,
            Transport::Udp => udp,
        };
        let whole = segment_bytes > 0 && layout.fills(packet) && layout.is_intact(packet);
        (mergeable && whole).then(|| Self {
            layout,
            pattern: pattern(&layout, packet),
            next_sequence: match layout.transport {
                Transport::Tcp => layout.sequence(packet).wrapping_add(segment_bytes as u32),
                Transport::Udp => 0,
            },
            segment_bytes,
        })
    }

    fn pushes(&self, packet: &[u8]) -> bool {
        self.layout.transport == Transport::Tcp && packet[self.layout.flags_at()] & PSH != 0
    }

    /// Returns `None` if `packet` is not the flow's next segment. Otherwise, returns whether the
    /// packet is marked as the last segment.
    fn continues_with(&self, packet: &[u8]) -> Option<bool> {
        let layout = &self.layout;
        let payload = packet.len().checked_sub(layout.payload)?;
        let same = payload > 0
            && payload <= self.segment_bytes
            && Layout::of(packet).as_ref() == Some(layout)
            && pattern(layout, packet)[..layout.payload] == self.pattern[..layout.payload]
            && (layout.transport == Transport::Udp
                || layout.sequence(packet) == self.next_sequence)
            && layout.fills(packet)
            && layout.is_intact(packet);
        same.then(|| self.pushes(packet))
    }
}
