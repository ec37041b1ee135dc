//! The first packet of a new connection, as a firewall's rules see it. Its addresses and port are
//! symbolic, and stand for any value. Later packets are modelled only to find rules that users must
//! be warned about.

use super::flows::{Condition, Field, Flows, Ranges, span};
use crate::Transport;
use crate::nft::{Family, interface};

/// The source port that is assumed for a client. Any ephemeral port will do, because rules that
/// match a source port are meant for servers, such as a DHCP server.
pub(super) const SOURCE_PORT: u16 = 50_000;

/// Whether a packet is the first of its connection or a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    First,
    Later,
}

impl Position {
    /// Returns the TCP flags of a packet at this position: SYN for the first packet, and ACK for
    /// later ones.
    pub(super) const fn tcp_flags(self) -> u8 {
        match self {
            Self::First => 0x02,
            Self::Later => 0x10,
        }
    }

    /// Returns the bit of the conntrack state at this position, `new` or `established`. The bit is
    /// the same in nftables and in iptables.
    pub(super) const fn state(self) -> u16 {
        match self {
            Self::First => 1 << 3,
            Self::Later => 1 << 1,
        }
    }
}

/// A network interface. The default value stands for any interface that no rule mentions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Link {
    pub(super) name: String,
    pub(super) index: u32,
}

#[derive(Debug, Clone)]
pub(super) struct Packet {
    pub(super) family: Family,
    pub(super) transport: Transport,
    pub(super) input: Link,
    pub(super) output: Link,
    pub(super) position: Position,
}

/// A byte in a register of nftables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Byte {
    Known(u8),
    /// A symbolic byte: the byte at `index` of `field`, masked with `mask`.
    Open {
        field: Field,
        index: u32,
        mask: u8,
    },
    Unknown,
}

pub(super) fn known(bytes: &[u8]) -> Vec<Byte> {
    bytes.iter().copied().map(Byte::Known).collect()
}

impl Packet {
    /// Creates the first packet of a connection between interfaces that no rule mentions.
    pub(super) fn new(family: Family, transport: Transport) -> Self {
        Self {
            family,
            transport,
            input: Link::default(),
            output: Link::default(),
            position: Position::First,
        }
    }

    /// The packet's value for a key of `enum nft_meta_keys`.
    pub(super) fn meta(&self, key: u32) -> Option<Vec<Byte>> {
        Some(match (key, self.family) {
            // protocol
            (1, Family::V4) => known(&[0x08, 0x00]),
            (1, Family::V6) => known(&[0x86, 0xdd]),
            // mark, pkttype
            (3 | 19, _) => known(&[0; 4]),
            (4, _) => known(&self.input.index.to_ne_bytes()),
            (5, _) => known(&self.output.index.to_ne_bytes()),
            (6, _) => known(&interface(&self.input.name)),
            (7, _) => known(&interface(&self.output.name)),
            (15, _) => known(&[self.family.number()]),
            (16, _) => known(&[self.transport.number()]),
            _ => return None,
        })
    }

    /// The connection's value for a key of `enum nft_ct_keys`.
    pub(super) fn conntrack(&self, key: u32) -> Option<Vec<Byte>> {
        match key {
            0 => Some(known(&u32::from(self.position.state()).to_ne_bytes())),
            // The status is `seen-reply`, `assured` and `confirmed`.
            2 if self.position == Position::Later => Some(known(&0b1110u32.to_ne_bytes())),
            // direction, status, mark
            1..=3 => Some(known(&[0; 4])),
            10 => Some(known(&[self.transport.number()])),
            _ => None,
        }
    }

    /// Returns the byte at `offset` in the header `base`, which is a value of `enum
    /// nft_payload_bases`.
    pub(super) fn header(&self, base: u32, offset: u32) -> Byte {
        const NETWORK: u32 = 1;
        const TRANSPORT: u32 = 2;
        let open = |field, start| Byte::Open { field, index: offset - start, mask: 0xff };
        match (base, self.family, offset) {
            (NETWORK, Family::V4, 9) | (NETWORK, Family::V6, 6) => {
                Byte::Known(self.transport.number())
            }
            (NETWORK, Family::V4, 12..16) => open(Field::Source, 12),
            (NETWORK, Family::V4, 16..20) => open(Field::Destination, 16),
            (NETWORK, Family::V6, 8..24) => open(Field::Source, 8),
            (NETWORK, Family::V6, 24..40) => open(Field::Destination, 24),
            (TRANSPORT, _, 0..2) => Byte::Known(SOURCE_PORT.to_be_bytes()[offset as usize]),
            (TRANSPORT, _, 2..4) => open(Field::Port, 2),
            (TRANSPORT, _, 13) if self.transport == Transport::Tcp => {
                Byte::Known(self.position.tcp_flags())
            }
            _ => Byte::Unknown,
        }
    }
}

/// Returns the connections for which `operand` lies between `first` and `last`. An operand with
/// several fields is compared field by field. Returns `None` if the result depends on something
/// unknown, or on a mask that is not a prefix.
pub(super) fn between(operand: &[Byte], first: &[u8], last: &[u8]) -> Option<Condition> {
    let same_field = |a: &Byte, b: &Byte| match (a, b) {
        (Byte::Open { .. }, Byte::Open { index, .. }) => *index != 0,
        _ => matches!((a, b), (Byte::Known(_), Byte::Known(_))),
    };
    let mut condition = Condition::constant(true);
    let mut start = 0;
    for part in operand.chunk_by(same_field) {
        let place = start..start + part.len();
        start = place.end;
        let first = first.get(place.clone())?;
        let last = last.get(place)?;
        let bytes = part.iter().map(|byte| match byte {
            Byte::Known(bits) | Byte::Open { mask: bits, .. } => *bits,
            Byte::Unknown => 0,
        });
        let bytes: Vec<u8> = bytes.collect();
        match part[0] {
            Byte::Known(_) if first <= &bytes[..] && &bytes[..] <= last => {}
            Byte::Known(_) => return Some(Condition::constant(false)),
            Byte::Open { field, index: 0, .. } => {
                let (mask, _) = span(&bytes, &[]);
                if mask.leading_ones() != mask.count_ones() {
                    return None;
                }
                let (first, last) = span(first, last);
                let flows = Flows::with(field, Ranges::of([(first, last | !mask)]));
                condition = condition.and(&Condition::any_of([flows]));
            }
            Byte::Open { .. } | Byte::Unknown => return None,
        }
    }
    Some(condition)
}
