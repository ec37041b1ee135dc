//! The DNS wire format: parses a query and builds the zone's response.

use super::local::LocalNames;
use super::table::Addresses;
pub(super) use super::wire::UDP_BYTES_MAX;
use super::wire::{
    self, FLAGS, HEADER_BYTES, QR, Query, Record, ResponseCode, TC, UDP_ANSWER_BYTES_MIN,
    question_of,
};
use super::zone::{Found, Zone};
use rand::seq::SliceRandom;
use shoal_model::NetworkId;

/// The maximum number of addresses in one response. More would not fit into 64 KiB.
const ADDRESSES_MAX: usize = 2_000;

/// The transport over which a query arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// The result of a local answer, for the counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    Empty,
    Unknown,
    Refused,
}

/// The action to take for a packet.
#[derive(Debug)]
pub(super) enum Reply {
    /// Send this answer, which was made locally.
    Answer(Vec<u8>, Outcome),
    /// Forward the query upstream; `failure` is the response if no server answers.
    Forward { failure: Vec<u8> },
    /// The packet is not an answerable query.
    Nothing,
}

/// The networks of the container that sent the query. Local networks are searched first.
#[derive(Clone, Copy)]
pub(super) struct Querier<'a> {
    pub(super) networks: &'a [NetworkId],
    pub(super) local: Option<&'a LocalNames>,
    pub(super) stack: Option<&'a str>,
}

/// Decides how to respond to a container's packet. `shuffle` puts addresses into a random order.
pub(super) fn reply_to(
    zone: &Zone,
    querier: Querier<'_>,
    packet: &[u8],
    transport: Transport,
    shuffle: &mut dyn FnMut(&mut [Addresses]),
) -> Reply {
    let Some(counts) = wire::counts(packet) else {
        return Reply::Nothing;
    };
    // Responses are never answered, or two servers could answer each other's errors forever.
    if packet[FLAGS] & QR != 0 {
        return Reply::Nothing;
    }
    // A valid query has one question, and at most two additional records: an OPT record and a
    // signature.
    if !matches!(counts, [1, 0, 0, 0..=2]) {
        return Reply::Answer(wire::format_error(id_of(packet)), Outcome::Refused);
    }
    let Some(query) = Query::parse(packet) else {
        return Reply::Nothing;
    };
    let limit = match transport {
        Transport::Udp => query.udp_limit(),
        Transport::Tcp => usize::from(u16::MAX),
    };
    let error = |code| query.response(code, &[], limit);
    if let Some(refusal) = query.refusal() {
        return Reply::Answer(error(refusal), Outcome::Refused);
    }
    match look_up(zone, querier, &query, shuffle) {
        Found::Here(mut records) => {
            records.retain(|record| query.wants(record));
            let outcome = if records.is_empty() { Outcome::Empty } else { Outcome::Answered };
            Reply::Answer(query.response(ResponseCode::NoError, &records, limit), outcome)
        }
        Found::Nowhere => Reply::Answer(error(ResponseCode::NxDomain), Outcome::Unknown),
        Found::NotOurs => {
            let failure = error(ResponseCode::ServFail);
            if zone.sees_outside(querier.networks)
                || querier.local.is_some_and(LocalNames::sees_outside)
            {
                Reply::Forward { failure }
            } else {
                Reply::Answer(failure, Outcome::Refused)
            }
        }
    }
}

/// Looks up the records of all types for the queried name.
fn look_up(
    zone: &Zone,
    querier: Querier<'_>,
    query: &Query<'_>,
    shuffle: &mut dyn FnMut(&mut [Addresses]),
) -> Found<Vec<Record>> {
    let Querier { networks, local, stack } = querier;
    if let Some(address) = query.reverse_address() {
        if let Some(name) = local.and_then(|local| zone.local.name_of(local, address)) {
            return Found::Here(Record::pointer(&name).into_iter().collect());
        }
        return match zone.name_of(networks, address) {
            Found::Here(name) => Found::Here(Record::pointer(&name).into_iter().collect()),
            Found::Nowhere => Found::Nowhere,
            Found::NotOurs => Found::NotOurs,
        };
    }
    if let Some(mut addresses) = local.and_then(|local| zone.local.addresses(local, &query.name)) {
        addresses.shuffle(&mut rand::rng());
        return Found::Here(
            addresses.into_iter().take(ADDRESSES_MAX).map(Record::address).collect(),
        );
    }
    match zone.addresses(networks, stack, &query.name) {
        Found::Here(mut addresses) => {
            shuffle(&mut addresses);
            addresses.truncate(ADDRESSES_MAX);
            Found::Here(addresses.iter().flat_map(|one| one.each()).map(Record::address).collect())
        }
        Found::Nowhere => Found::Nowhere,
        Found::NotOurs => Found::NotOurs,
    }
}

/// The id of a packet.
pub(super) fn id_of(packet: &[u8]) -> u16 {
    match packet {
        [high, low, ..] => u16::from_be_bytes([*high, *low]),
        _ => 0,
    }
}

/// Gives a packet another id.
pub(super) fn set_id(packet: &mut [u8], id: u16) {
    if let [high, low, ..] = packet {
        [*high, *low] = id.to_be_bytes();
    }
}

/// The classification of an upstream server's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evaluated {
    /// Not a response to this query.
    Foreign,
    /// The server failed or refused the query. Another server may still answer it.
    Failed,
    /// A usable answer. If it is `truncated`, the rest must be fetched over TCP.
    Good { truncated: bool },
}

/// Classifies `answer`, including whether it is a response to `question` at all. Both are raw
/// packets.
pub(super) fn evaluate(question: &[u8], answer: &[u8]) -> Evaluated {
    let (Some(asked), Some(counts)) = (question_of(question), wire::counts(answer)) else {
        return Evaluated::Foreign;
    };
    if id_of(question) != id_of(answer) || answer[FLAGS] & QR == 0 {
        return Evaluated::Foreign;
    }
    let code = answer[FLAGS + 1] & 0x0f;
    let repeats = question_of(answer).is_some_and(|other| other.eq_ignore_ascii_case(asked));
    match (repeats, counts[0], code) {
        // An error response without a question counts as this server's failure, because a server
        // that could not parse the query may leave the question out.
        (false, 0, 1..) => Evaluated::Failed,
        (false, _, _) => Evaluated::Foreign,
        (true, _, 0 | 1 | 3) => Evaluated::Good { truncated: answer[FLAGS] & TC != 0 },
        (true, _, _) => Evaluated::Failed,
    }
}

/// Returns an upstream response, truncated if it exceeds the UDP size that the sender of `question`
/// accepts.
pub(super) fn fit_for_udp(question: &[u8], answer: Vec<u8>) -> Vec<u8> {
    let limit = Query::parse(question).map_or(UDP_ANSWER_BYTES_MIN, |query| query.udp_limit());
    cut(&answer).filter(|_| answer.len() > limit).unwrap_or(answer)
}

/// Cuts an upstream answer down to its header and question, and sets the flag that tells the client
/// to use TCP.
pub(super) fn cut(answer: &[u8]) -> Option<Vec<u8>> {
    let question = question_of(answer)?;
    let mut short = answer.get(..HEADER_BYTES + question.len())?.to_vec();
    short[FLAGS] |= TC;
    short[6..HEADER_BYTES].fill(0);
    Some(short)
}
