//! The wire format of a probe: 32 bytes, which the answer echoes with a different `kind`. Zeros may
//! follow, to see whether packets of that size arrive.
//!
//! ```text
//! 0  magic "SHPR"   4  version 1   5  kind (1 probe, 2 answer)   6  zero   8  sequence   16  nonce
//! ```
//!
//! The nonce is fixed for as long as the prober runs, so an attacker who can't see the mesh can't
//! forge a peer's answer. An answer is as long as its probe, so the responder can't be used for
//! amplification.

/// UDP port of the responder at a node's mesh address.
pub const PROBE_PORT: u16 = 51_821;

/// The length of a packet without padding, in bytes.
pub(super) const PACKET_BYTES: usize = 32;
/// Bytes of the IPv4 and UDP headers.
const HEADERS_BYTES: usize = 28;
/// Longest packet, in bytes.
pub(super) const PACKET_BYTES_MAX: usize = super::SIZE_MAX as usize - HEADERS_BYTES;

const MAGIC: [u8; 4] = *b"SHPR";
const VERSION: u8 = 1;
const PROBE: u8 = 1;
const ANSWER: u8 = 2;

/// The identifier of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) sequence: u64,
    pub(super) nonce: [u8; 16],
}

/// Encodes a probe. If `size` is given, the probe is padded so that its IP packet has that many
/// bytes.
pub(super) fn probe(stamp: Stamp, size: Option<u32>) -> Vec<u8> {
    let length = size.map_or(0, |size| size as usize).saturating_sub(HEADERS_BYTES);
    let mut packet = vec![0; length.clamp(PACKET_BYTES, PACKET_BYTES_MAX)];
    packet[..4].copy_from_slice(&MAGIC);
    packet[4] = VERSION;
    packet[5] = PROBE;
    packet[8..16].copy_from_slice(&stamp.sequence.to_be_bytes());
    packet[16..PACKET_BYTES].copy_from_slice(&stamp.nonce);
    packet
}

/// Turns a probe into its answer in place. Returns false if the packet is not a probe.
pub(super) fn answer(packet: &mut [u8]) -> bool {
    let is_probe = packet.len() <= PACKET_BYTES_MAX && is(packet, PROBE);
    if is_probe {
        packet[5] = ANSWER;
    }
    is_probe
}

/// Returns the identifier of the probe that `packet` answers, or `None` if it is not an answer.
pub(super) fn stamp_of_answer(packet: &[u8]) -> Option<Stamp> {
    if !is(packet, ANSWER) {
        return None;
    }
    let mut stamp = Stamp { sequence: 0, nonce: [0; 16] };
    let mut sequence = [0; 8];
    sequence.copy_from_slice(&packet[8..16]);
    stamp.sequence = u64::from_be_bytes(sequence);
    stamp.nonce.copy_from_slice(&packet[16..PACKET_BYTES]);
    Some(stamp)
}

fn is(packet: &[u8], kind: u8) -> bool {
    packet.len() >= PACKET_BYTES
        && packet[..4] == MAGIC
        && packet[4] == VERSION
        && packet[5] == kind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_probe_is_answered_and_only_an_answer_counts() {
        let stamp = Stamp { sequence: 77, nonce: [3; 16] };
        for (size, length) in [(None, 32), (Some(1_420), 1_392), (Some(9_000), 1_392)] {
            let mut packet = probe(stamp, size);
            assert_eq!(packet.len(), length);
            assert_eq!(stamp_of_answer(&packet), None);
            assert!(answer(&mut packet));
            assert_eq!(stamp_of_answer(&packet), Some(stamp));
            assert!(!answer(&mut packet), "two responders would talk forever");
        }
        let mut sent = probe(stamp, None);
        assert!(!answer(&mut sent[..31]));
        sent[4] = 2;
        assert!(!answer(&mut sent));
    }
}
