//! DNS messages: queries, responses, and the parts of updates (RFC 1035, RFC 2136).

use super::zone::{STRING_BYTES_MAX, canonical};
use shoal_model::ingress::dns_record::{Record, RecordData};
use simple_dns::rdata::RData;
use simple_dns::{Packet, ResourceRecord};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(super) const TYPE_A: u16 = 1;
pub(super) const TYPE_CNAME: u16 = 5;
pub(super) const TYPE_SOA: u16 = 6;
pub(super) const TYPE_TXT: u16 = 16;
pub(super) const TYPE_AAAA: u16 = 28;
pub(super) const CLASS_IN: u16 = 1;

pub(super) const NO_ERROR: u8 = 0;
pub(super) const NO_SUCH_NAME: u8 = 3;
pub(super) const REFUSED: u8 = 5;
pub(super) const NOT_AUTHORIZED: u8 = 9;

const HEADER_BYTES: usize = 12;

/// A server's response to a query.
pub(super) struct Answer {
    pub(super) code: u8,
    pub(super) is_authoritative: bool,
    /// The records of the name itself, without those of a CNAME's target.
    pub(super) records: Vec<Record>,
    /// All addresses in the response, including those of a CNAME's target.
    pub(super) addresses: Vec<IpAddr>,
    /// The owner of the SOA record in the response. After a CNAME, that is the target's zone.
    pub(super) zone: Option<String>,
}

impl Answer {
    pub(super) fn parse(message: &[u8], name: &str) -> io::Result<Self> {
        let packet = Packet::parse(message).map_err(|_| malformed())?;
        let owner = |record: &ResourceRecord<'_>| canonical(&record.name.to_string());
        let own = packet.answers.iter().filter(|record| owner(record) == name);
        let mut all = packet.answers.iter().chain(&packet.name_servers);
        let addresses =
            packet.answers.iter().filter_map(|record| match read_record(record)?.data {
                RecordData::Address(address) => Some(address),
                RecordData::Alias(_) | RecordData::Text(_) => None,
            });
        Ok(Self {
            code: code_of(message)?,
            is_authoritative: message.get(2).is_some_and(|flags| flags & 4 != 0),
            records: own.filter_map(read_record).collect(),
            addresses: addresses.collect(),
            zone: all.find(|record| matches!(record.rdata, RData::SOA(_))).map(owner),
        })
    }
}

/// Returns the target of the CNAME among `records`, if there is one.
pub(super) fn alias_in(records: &[Record]) -> Option<String> {
    records.iter().find_map(|record| match &record.data {
        RecordData::Alias(target) => Some(target.clone()),
        RecordData::Address(_) | RecordData::Text(_) => None,
    })
}

/// The response code of a message.
pub(super) fn code_of(message: &[u8]) -> io::Result<u8> {
    let header = message.get(..HEADER_BYTES).ok_or_else(malformed)?;
    Ok(header[3] & 0xf)
}

pub(super) fn question(id: u16, flags: u16, name: &str, kind: u16) -> io::Result<Vec<u8>> {
    Ok([words(&[id, flags, 1, 0, 0, 0]), wire_name(name)?, words(&[kind, CLASS_IN])].concat())
}

/// The number of a record's type.
pub(super) fn type_of(data: &RecordData) -> u16 {
    match data {
        RecordData::Address(IpAddr::V4(_)) => TYPE_A,
        RecordData::Address(IpAddr::V6(_)) => TYPE_AAAA,
        RecordData::Alias(_) => TYPE_CNAME,
        RecordData::Text(_) => TYPE_TXT,
    }
}

/// Encodes a record in DNS wire format.
pub(super) fn wire_record(
    name: &str,
    class: u16,
    ttl: Duration,
    data: &RecordData,
) -> io::Result<Vec<u8>> {
    let kind = type_of(data);
    let value = match data {
        RecordData::Address(IpAddr::V4(address)) => address.octets().to_vec(),
        RecordData::Address(IpAddr::V6(address)) => address.octets().to_vec(),
        RecordData::Alias(target) => wire_name(target)?,
        RecordData::Text(text) => {
            let strings = text.as_bytes().chunks(STRING_BYTES_MAX);
            let counted = strings.flat_map(|string| [&[string.len() as u8][..], string].concat());
            counted.collect::<Vec<u8>>()
        }
    };
    let ttl = u32::try_from(ttl.as_secs()).map_err(io::Error::other)?.to_be_bytes().to_vec();
    Ok([wire_name(name)?, words(&[kind, class]), ttl, words(&[count(&value)?]), value].concat())
}

/// Encodes a name in canonical DNS wire format.
pub(super) fn wire_name(text: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for label in canonical(text).split('.') {
        if !(1..64).contains(&label.len()) || text.len() > 254 {
            return Err(io::Error::other(format!("`{text}` is not a valid DNS name")));
        }
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.push(0);
    Ok(bytes)
}

pub(super) fn words(values: &[u16]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_be_bytes()).collect()
}

/// Returns the length of a list, if it fits into a message's count field.
pub(super) fn count<T>(list: &[T]) -> io::Result<u16> {
    u16::try_from(list.len()).map_err(io::Error::other)
}

/// Sends a message over TCP, and reads the answer.
pub(super) async fn exchange(stream: &mut TcpStream, message: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(&[&words(&[count(message)?])[..], message].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn read_record(record: &ResourceRecord<'_>) -> Option<Record> {
    let data = match &record.rdata {
        RData::A(value) => RecordData::Address(Ipv4Addr::from(value.address).into()),
        RData::AAAA(value) => RecordData::Address(Ipv6Addr::from(value.address).into()),
        RData::CNAME(target) => RecordData::Alias(canonical(&target.0.to_string())),
        RData::TXT(text) => RecordData::Text(String::try_from(text.clone()).ok()?),
        _ => return None,
    };
    Some(Record::new(data, Duration::from_secs(record.ttl.into())))
}

fn malformed() -> io::Error {
    io::Error::other("its response is not a DNS message")
}
