//! The extensions that `iptables` puts into nftables rules. Their data are the structs of the
//! kernel's `xt_*.h`.

use super::flows::{Condition, Field, Flows, Ranges, port_span};
use super::packet::{Position, SOURCE_PORT};
use crate::nft::Expr;

/// `struct xt_conntrack_mtinfo3`, and the offsets of `match_flags`, `invert_flags` and `state_mask`
/// in it.
const CONNTRACK_BYTES: usize = 168;
const CONNTRACK_FLAGS: usize = 146;
const CONNTRACK_INVERT: usize = 148;
const CONNTRACK_STATES: usize = 150;
/// The flag `XT_CONNTRACK_STATE`. `STATE_ALIAS` is the flag for a match that was written as `-m
/// state`.
const BY_STATE: u16 = 1;
const STATE_ALIAS: u16 = 1 << 13;

/// Returns the connections that satisfy a match, or `None` if the match is not understood.
pub(super) fn condition(
    name: &str,
    revision: u32,
    data: &[u8],
    position: Position,
) -> Option<Condition> {
    const ADDRESS_LOCAL: u16 = 1 << 2;
    const INVERT_DESTINATION: u32 = 2;
    let short = |offset: usize| Some(u16::from_ne_bytes(*data.get(offset..)?.first_chunk()?));
    let holds = match (name, revision) {
        ("comment" | "limit", _) => true,
        // Treat the `rt` match as false. ufw uses it to drop packets with a routing header, and
        // ordinary clients don't send such packets.
        ("rt", _) => false,
        ("conntrack", 2 | 3) if short(CONNTRACK_FLAGS)? & !STATE_ALIAS == BY_STATE => {
            let inverted = short(CONNTRACK_INVERT)? & BY_STATE != 0;
            (short(CONNTRACK_STATES)? & position.state() != 0) != inverted
        }
        ("addrtype", 1) if short(0)? == 0 => {
            let flags = u32::from_ne_bytes(*data.get(4..)?.first_chunk()?);
            (short(2)? & ADDRESS_LOCAL != 0) != (flags & INVERT_DESTINATION != 0)
        }
        ("tcp" | "udp", 0) => {
            let (flags_match, invert) = match (name, data.get(8..)?) {
                ("tcp", [0, mask, flags, invert, ..]) => {
                    ((position.tcp_flags() & mask == *flags) != (invert & 4 != 0), *invert)
                }
                ("udp", [invert, ..]) => (true, *invert),
                _ => return None,
            };
            let source = (short(0)?..=short(2)?).contains(&SOURCE_PORT) != (invert & 1 != 0);
            let destination = ports(&[(short(4)?, short(6)?)], invert & 2 != 0);
            return Some(destination.and(&Condition::constant(source && flags_match)));
        }
        ("multiport", 1) => return multiport(data),
        _ => return None,
    };
    Some(Condition::constant(holds))
}

/// `struct xt_multiport_v1`: a direction, a count, 15 ports, 15 flags that start a range, and the
/// inversion.
fn multiport(data: &[u8]) -> Option<Condition> {
    const DESTINATION: u8 = 1;
    let [DESTINATION, count] = *data.first_chunk::<2>()? else { return None };
    let numbers = data.get(2..32)?.as_chunks::<2>().0.iter().map(|port| u16::from_ne_bytes(*port));
    let mut entries = numbers.zip(data.get(32..47)?).take(count.into());
    let mut ranges = Vec::new();
    while let Some((first, starts_range)) = entries.next() {
        ranges.push((first, if *starts_range == 0 { first } else { entries.next()?.0 }));
    }
    Some(ports(&ranges, *data.get(47)? != 0))
}

fn ports(ranges: &[(u16, u16)], inverted: bool) -> Condition {
    let ranges = Ranges::of(ranges.iter().map(|(first, last)| port_span(*first, *last)));
    let ranges = if inverted { ranges.inverted() } else { ranges };
    Condition::any_of([Flows::with(Field::Port, ranges)])
}

/// Returns the expression for `-m conntrack --ctstate RELATED,ESTABLISHED,DNAT`.
pub(super) fn established_or_translated() -> Expr {
    const STATES: u16 = 1 << 1 | 1 << 2 | 1 << 7;
    let mut data = [0; CONNTRACK_BYTES];
    data[CONNTRACK_FLAGS..][..2].copy_from_slice(&BY_STATE.to_ne_bytes());
    data[CONNTRACK_STATES..][..2].copy_from_slice(&STATES.to_ne_bytes());
    Expr::iptables_match("conntrack", 3, &data)
}
