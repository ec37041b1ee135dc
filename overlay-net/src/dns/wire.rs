//! The subset of the DNS wire format that the resolver needs (RFC 1035, RFC 6891). It parses
//! queries with one question, and writes A, AAAA and PTR records. Everything else is forwarded as
//! raw bytes. Compression pointers are never followed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Answers must not be cached (RFC 1035, section 3.2.1). The resolver runs on the client's machine,
/// so a cache saves little, and every batch of a rolling update would have to wait for cached
/// answers to expire.
const TTL_S: u32 = 0;
/// Largest UDP answer to a client without EDNS, in bytes (RFC 1035, section 4.2.1).
pub(super) const UDP_ANSWER_BYTES_MIN: usize = 512;
/// Largest UDP packet in either direction, in bytes.
pub(super) const UDP_BYTES_MAX: usize = 4_096;
pub(super) const HEADER_BYTES: usize = 12;
const LABEL_BYTES_MAX: usize = 63;
const NAME_BYTES_MAX: usize = 255;
/// A compression pointer to the name of the question.
const QUESTION_NAME: [u8; 2] = [0xc0, HEADER_BYTES as u8];

/// The offset of the first byte of flags, and its bits.
pub(super) const FLAGS: usize = 2;
pub(super) const QR: u8 = 0x80;
const OPCODE: u8 = 0x78;
const AA: u8 = 0x04;
pub(super) const TC: u8 = 0x02;
const RD: u8 = 0x01;
/// Bits of the second byte of flags.
const RA: u8 = 0x80;
const CD: u8 = 0x10;
/// "DNSSEC OK" in the flags of an OPT record.
const DO: u8 = 0x80;

const TYPE_A: u16 = 1;
const TYPE_PTR: u16 = 12;
const TYPE_AAAA: u16 = 28;
const TYPE_OPT: u16 = 41;
const TYPE_IXFR: u16 = 251;
const TYPE_AXFR: u16 = 252;
const TYPE_ANY: u16 = 255;
const CLASS_IN: u16 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseCode {
    NoError = 0,
    FormErr = 1,
    ServFail = 2,
    NxDomain = 3,
    NotImp = 4,
    Refused = 5,
    BadVers = 16,
}

/// The type and the data of an answer.
pub(super) struct Record {
    kind: u16,
    data: Vec<u8>,
}

impl Record {
    pub(super) fn address(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self { kind: TYPE_A, data: address.octets().into() },
            IpAddr::V6(address) => Self { kind: TYPE_AAAA, data: address.octets().into() },
        }
    }

    /// Creates a PTR record. Returns `None` if `name` is not a valid domain name.
    pub(super) fn pointer(name: &str) -> Option<Self> {
        let mut data = Vec::new();
        for label in name.split('.') {
            data.push((1..=LABEL_BYTES_MAX).contains(&label.len()).then_some(label.len() as u8)?);
            data.extend(label.bytes());
        }
        data.push(0);
        (data.len() <= NAME_BYTES_MAX).then_some(Self { kind: TYPE_PTR, data })
    }
}

/// The numbers of questions, answers, `authority` and additional records that a header announces.
pub(super) fn counts(packet: &[u8]) -> Option<[u16; 4]> {
    let mut rest = packet.get(4..)?;
    Some([number(&mut rest)?, number(&mut rest)?, number(&mut rest)?, number(&mut rest)?])
}

/// The bytes of a packet's one question: name, type and class.
pub(super) fn question_of(packet: &[u8]) -> Option<&[u8]> {
    let [1, ..] = counts(packet)? else { return None };
    let mut at = HEADER_BYTES;
    loop {
        let length = usize::from(*packet.get(at)?);
        at += 1 + length;
        // This also rejects a compression pointer, which is invalid here: the first name of a
        // message has nothing before it to point to.
        if length > LABEL_BYTES_MAX || at - HEADER_BYTES > NAME_BYTES_MAX {
            return None;
        }
        if length == 0 {
            return packet.get(HEADER_BYTES..at + 4);
        }
    }
}

/// Builds a FORMERR response without a question section, for a packet whose question can't be
/// echoed.
pub(super) fn format_error(id: u16) -> Vec<u8> {
    [&id.to_be_bytes()[..], &[QR, ResponseCode::FormErr as u8], &[0; 8]].concat()
}

#[derive(Clone, Copy)]
struct Edns {
    payload_bytes: u16,
    version: u8,
    flags: u8,
}

/// A packet with one question and no answers.
pub(super) struct Query<'p> {
    /// The raw bytes of the header and the question.
    start: &'p [u8],
    /// The queried name, in lower case and without the final dot.
    pub(super) name: String,
    kind: u16,
    class: u16,
    edns: Option<Edns>,
}

impl<'p> Query<'p> {
    pub(super) fn parse(packet: &'p [u8]) -> Option<Self> {
        let [1, 0, 0, additional] = counts(packet)? else { return None };
        let mut question = question_of(packet)?;
        let (start, mut rest) = packet.split_at(HEADER_BYTES + question.len());
        let name = name(&mut question)?;
        let kind = number(&mut question)?;
        let class = number(&mut question)?;
        let mut edns = None;
        for _ in 0..additional {
            self::name(&mut rest)?;
            let kind = number(&mut rest)?;
            let payload_bytes = number(&mut rest)?;
            let &[_, version, flags, _] = rest.split_off(..4)? else { return None };
            let length = usize::from(number(&mut rest)?);
            rest.split_off(..length)?;
            if kind == TYPE_OPT && edns.replace(Edns { payload_bytes, version, flags }).is_some() {
                return None;
            }
        }
        Some(Self { start, name, kind, class, edns })
    }

    /// Returns the error code to respond with, if this query is of a kind that is neither answered
    /// nor forwarded.
    pub(super) fn refusal(&self) -> Option<ResponseCode> {
        if self.start[FLAGS] & OPCODE != 0 {
            return Some(ResponseCode::NotImp);
        }
        if self.edns.is_some_and(|edns| edns.version != 0) {
            return Some(ResponseCode::BadVers);
        }
        let transfer = matches!(self.kind, TYPE_AXFR | TYPE_IXFR);
        (transfer || self.class != CLASS_IN).then_some(ResponseCode::Refused)
    }

    pub(super) fn wants(&self, record: &Record) -> bool {
        [record.kind, TYPE_ANY].contains(&self.kind)
    }

    /// The address that a name below in-addr.arpa or ip6.arpa stands for; `None` for other names
    /// and whole networks.
    pub(super) fn reverse_address(&self) -> Option<IpAddr> {
        if let Some(reversed) = self.name.strip_suffix(".in-addr.arpa") {
            let reversed: Ipv4Addr = reversed.parse().ok()?;
            return Some(Ipv4Addr::from_bits(reversed.to_bits().swap_bytes()).into());
        }
        let nibbles: Vec<_> = self.name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
        let whole = nibbles.len() == 32 && nibbles.iter().all(|nibble| nibble.len() == 1);
        let bits = u128::from_str_radix(&nibbles.concat(), 16).ok().filter(|_| whole)?;
        Some(Ipv6Addr::from_bits(bits).into())
    }

    /// The largest UDP answer that the client accepts, in bytes.
    pub(super) fn udp_limit(&self) -> usize {
        let offered = self.edns.map_or(0, |edns| usize::from(edns.payload_bytes));
        offered.clamp(UDP_ANSWER_BYTES_MIN, UDP_BYTES_MAX)
    }

    /// The response, with as many records as fit into `limit` bytes. It is marked as truncated if
    /// some do not.
    pub(super) fn response(&self, code: ResponseCode, records: &[Record], limit: usize) -> Vec<u8> {
        let opt = self.edns.map_or_else(Vec::new, |edns| {
            let kind = TYPE_OPT.to_be_bytes();
            let payload = (UDP_BYTES_MAX as u16).to_be_bytes();
            [&[0][..], &kind, &payload, &[code as u8 >> 4, 0, edns.flags & DO, 0], &[0, 0]].concat()
        });
        let mut packet = self.start.to_vec();
        let authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NxDomain);
        packet[FLAGS] = QR | (packet[FLAGS] & (OPCODE | RD)) | if authoritative { AA } else { 0 };
        packet[FLAGS + 1] = RA | (packet[FLAGS + 1] & CD) | (code as u8 & 0x0f);
        let mut answers = 0u16;
        for record in records {
            let before = packet.len();
            packet.extend(QUESTION_NAME);
            packet.extend(record.kind.to_be_bytes());
            packet.extend(CLASS_IN.to_be_bytes());
            packet.extend(TTL_S.to_be_bytes());
            packet.extend((record.data.len() as u16).to_be_bytes());
            packet.extend(&record.data);
            if packet.len() + opt.len() > limit {
                packet.truncate(before);
                packet[FLAGS] |= TC;
                break;
            }
            answers += 1;
        }
        let counts = [1, answers, 0, u16::from(self.edns.is_some())];
        packet[4..HEADER_BYTES].copy_from_slice(counts.map(u16::to_be_bytes).as_flattened());
        packet.extend(opt);
        packet
    }
}

fn number(bytes: &mut &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.split_off(..2)?.try_into().ok()?))
}

/// Consumes a name, up to its end or to a compression pointer. Any byte that can't occur in our
/// names is replaced by `?`, so that a dot inside a label is not mistaken for a separator.
fn name(bytes: &mut &[u8]) -> Option<String> {
    let mut name = String::new();
    loop {
        let label = match usize::from(*bytes.split_off_first()?) {
            0 => return Some(name),
            length @ 1..=LABEL_BYTES_MAX => bytes.split_off(..length)?,
            0xc0.. => return bytes.split_off_first().map(|_| name),
            _ => return None,
        };
        if !name.is_empty() {
            name.push('.');
        }
        name.extend(label.iter().map(|byte| match byte.to_ascii_lowercase() {
            byte @ (b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') => char::from(byte),
            _ => '?',
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The query that `dig +dnssec +nocookie +noadflag Web A` sends.
    const QUERY: &[u8] =
        b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01\x03Web\0\0\x01\0\x01\0\0\x29\x04\xd0\0\0\x80\0\0\0";

    #[test]
    fn an_unknown_edns_version_gets_the_extended_code() {
        let mut packet = QUERY.to_vec();
        packet[QUERY.len() - 5] = 1;
        let query = Query::parse(&packet).unwrap();
        let response = query.response(query.refusal().unwrap(), &[], 512);
        assert_eq!(response[FLAGS + 1] & 0x0f, 0);
        assert!(response.ends_with(b"\0\0\x29\x10\0\x01\0\x80\0\0\0"));
    }

    #[test]
    fn a_dot_inside_a_label_is_not_a_separator() {
        assert_eq!(name(&mut &b"\x05TASKS\x03web\0"[..]).unwrap(), "tasks.web");
        assert_eq!(name(&mut &b"\x09tasks.web\0"[..]).unwrap(), "tasks?web");
    }

    #[test]
    fn no_part_of_a_query_is_a_query() {
        assert_eq!(Query::parse(QUERY).unwrap().udp_limit(), 1232);
        assert!((0..QUERY.len()).all(|length| Query::parse(&QUERY[..length]).is_none()));
    }

    proptest! {
        #[test]
        fn a_damaged_query_is_dropped_or_answered_within_the_limit(
            damage in prop::collection::vec((0..QUERY.len(), any::<u8>()), 1..4),
        ) {
            let mut packet = QUERY.to_vec();
            damage.into_iter().for_each(|(at, byte)| packet[at] = byte);
            if let Some(query) = Query::parse(&packet) {
                let records: Vec<_> = (0..99).map(|n| Record::address([n; 4].into())).collect();
                let response = query.response(ResponseCode::NoError, &records, query.udp_limit());
                prop_assert!(response.len() <= query.udp_limit());
                prop_assert_eq!(question_of(&response), question_of(&packet));
            }
        }
    }
}
