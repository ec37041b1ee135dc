//! The resolver's decisions without its sockets, for the fuzzer.

use super::message::{self, Evaluated, Querier, Reply, Transport};
use super::table::DnsTable;
use super::zone::Zone;
use shoal_model::NetworkId;

/// Answers as the resolver does for a container that is in all networks of a table.
#[derive(Debug)]
pub struct OfflineResolver {
    zone: Zone,
    networks: Vec<NetworkId>,
}

impl OfflineResolver {
    /// A resolver with the names of `table`.
    pub fn new(table: &DnsTable) -> Self {
        let mut zone = Zone::default();
        zone.apply(table.complete());
        Self { zone, networks: table.networks.keys().copied().collect() }
    }

    /// Returns the response to the UDP packet `question`, if there is one. If the query is
    /// forwarded, `upstream` stands in for the upstream server's response.
    pub fn answer(&self, question: &[u8], upstream: &[u8]) -> Option<Vec<u8>> {
        let querier = Querier { stack: None, networks: &self.networks, local: None };
        match message::reply_to(&self.zone, querier, question, Transport::Udp, &mut |_| {}) {
            Reply::Answer(answer, _) => Some(answer),
            Reply::Forward { failure } => Some(match message::evaluate(question, upstream) {
                Evaluated::Good { .. } => message::fit_for_udp(question, upstream.to_vec()),
                Evaluated::Failed | Evaluated::Foreign => failure,
            }),
            Reply::Nothing => None,
        }
    }
}
