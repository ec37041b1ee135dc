//! Distinguishes a closed port of an ingress node from one that its operator has only restricted to
//! certain clients.
//!
//! A port is *blocked* if the node's firewall closes it, or if another node can't connect to it. A
//! blocked port counts as *closed* until a client connects anyway. That one client proves that the
//! port is only restricted for as long as the block lasts, so a period without traffic does not
//! make it closed again.

use shoal_model::NodeId;
use shoal_model::route::proxy::Outage;
use shoal_model::route::reachability::{IngressCheck, PortAccess};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// How long a port that no other node has ever reached may wait for its first client.
const FIRST_CLIENT_WAIT: Duration = Duration::from_secs(45);

/// The leader's latest check results for each ingress node.
pub type IngressFindings = BTreeMap<NodeId, NodeFindings>;

/// The problems that prevent the clients of one ingress node from getting responses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeFindings {
    /// The barrier that closes port 80 and port 443 respectively, if there is one.
    pub closed: [Option<Barrier>; 2],
    /// The node's error message, if its proxy is not running.
    pub problem: Option<String>,
    pub outages: Vec<Outage>,
    /// See [`shoal_model::ingress::Member::is_balanced`].
    pub is_balanced: bool,
    /// For each confirmed address that has been tried, whether a port of a proxy answers there.
    pub addresses: BTreeMap<IpAddr, bool>,
}

impl NodeFindings {
    /// For each port, whether the proxy is listening on it but clients can't reach it.
    pub fn blocked_ports(&self) -> [bool; 2] {
        self.closed.map(|barrier| matches!(barrier, Some(Barrier::Firewall | Barrier::Network)))
    }
}

/// Returns the confirmed addresses at which no proxy responds, although their nodes run one. An
/// address counts only if another address of the same family responds, because some networks don't
/// let machines reach their own public addresses.
pub fn silent_addresses(standings: &IngressFindings) -> Vec<(NodeId, IpAddr)> {
    let with_proxy = standings.iter().filter(|(_, standing)| standing.closed == [None; 2]);
    let tried = with_proxy.flat_map(|(node_id, standing)| {
        standing.addresses.iter().map(move |(address, answers)| (*node_id, *address, *answers))
    });
    let (answering, silent): (Vec<_>, Vec<_>) = tried.partition(|(.., answers)| *answers);
    let is_testable = |address: IpAddr| {
        answering.iter().any(|(_, other, _)| other.is_ipv4() == address.is_ipv4())
    };
    let silent = silent.into_iter().map(|(node_id, address, _)| (node_id, address));
    silent.filter(|(_, address)| is_testable(*address)).collect()
}

/// The reason why a port is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Barrier {
    /// No proxy is running, for example because another program has bound one of its ports.
    NoProxy,
    /// The rules of the node's own firewall.
    Firewall,
    /// Something that only another node notices, such as a provider's firewall.
    Network,
}

/// Remembers the check results for one node. Its times come from a monotonic clock.
#[derive(Debug, Default)]
pub struct NodeWatch([PortWatch; 2]);

#[derive(Debug, Default, Clone, Copy)]
struct PortWatch {
    past: Past,
    block: Option<Block>,
}

/// What is known about a port from before it became blocked.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Past {
    #[default]
    Unknown,
    /// Another node has connected to the port, or an earlier leader has reported a closed port. A
    /// block then needs no further confirmation.
    Suspect,
    /// An earlier leader found nothing wrong. A block seen at the first check is assumed to have
    /// existed under that leader too.
    Accepted,
    /// An earlier leader found nothing wrong, and the node's firewall has been seen open since. So
    /// only a block in the network can date from that leader's term.
    AcceptedFromOutside,
}

#[derive(Debug, Clone, Copy)]
struct Block {
    barrier: Barrier,
    closed_from: Duration,
    /// The proxy's count of clients at the last check.
    arrivals: u64,
    has_clients: bool,
}

impl NodeWatch {
    /// Creates the state for a node that an earlier leader monitored. `was_reported`: that leader
    /// left a condition about the node's ports.
    pub fn inherited(was_reported: bool) -> Self {
        let past = if was_reported { Past::Suspect } else { Past::Accepted };
        Self([PortWatch { past, block: None }; 2])
    }

    /// Records a node's response, and whether another node `reached` its ports just before, if one
    /// was available to test that.
    pub fn observe(
        &mut self,
        check: IngressCheck,
        reached: Option<[bool; 2]>,
        now: Duration,
    ) -> NodeFindings {
        let Some(health) = check.proxy else {
            return NodeFindings {
                closed: [Some(Barrier::NoProxy); 2],
                problem: check.problem,
                ..NodeFindings::default()
            };
        };
        let closed = [0, 1].map(|port| {
            let is_reached = reached.map(|reached| reached[port]);
            self.0[port].observe(check.firewall[port], is_reached, health.arrivals[port], now)
        });
        NodeFindings {
            closed,
            outages: health.outages,
            is_balanced: health.is_balanced,
            ..NodeFindings::default()
        }
    }
}

impl PortWatch {
    fn observe(
        &mut self,
        access: PortAccess,
        is_reached: Option<bool>,
        arrivals: u64,
        now: Duration,
    ) -> Option<Barrier> {
        let before = self.block.take();
        let barrier = match (access, is_reached) {
            (PortAccess::Closed, _) => Some(Barrier::Firewall),
            (PortAccess::Open, Some(false)) => Some(Barrier::Network),
            (PortAccess::Open, None) => {
                before.map(|block| block.barrier).filter(|barrier| *barrier == Barrier::Network)
            }
            (PortAccess::Open, Some(true)) | (PortAccess::Restricted, _) => None,
        };
        let Some(barrier) = barrier else {
            self.past = match (access, is_reached) {
                (PortAccess::Open, Some(true)) => Past::Suspect,
                (PortAccess::Open, None) if self.past == Past::Suspect => Past::Suspect,
                // After a leader change, the other nodes may not be ready to test the port yet.
                (PortAccess::Open, None) if self.past != Past::Unknown => Past::AcceptedFromOutside,
                _ => Past::Unknown,
            };
            return None;
        };
        let block = match before.filter(|block| block.barrier == barrier) {
            Some(block) => Block {
                arrivals,
                has_clients: block.has_clients || arrivals > block.arrivals,
                ..block
            },
            None => {
                let is_certain = barrier == Barrier::Firewall || self.past == Past::Suspect;
                let closed_from = if is_certain { now } else { now + FIRST_CLIENT_WAIT };
                let is_old = self.past == Past::Accepted
                    || (self.past, barrier) == (Past::AcceptedFromOutside, Barrier::Network);
                Block { barrier, closed_from, arrivals, has_clients: is_old && arrivals > 0 }
            }
        };
        self.block = Some(block);
        self.past = Past::Unknown;
        (!block.has_clients && now >= block.closed_from).then_some(barrier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::route::proxy::ProxyHealth;

    /// Each word of `looks` is one check, 30 s after the previous one. It gives the firewall
    /// (`o`pen, `r`estricted, `c`losed), whether another node connects (`+`, `-`, or `?` if none
    /// has tried), and the number of clients so far. `expected` has one letter per check, for the
    /// barrier found.
    #[track_caller]
    fn check(mut watch: NodeWatch, looks: &str, expected: &str) {
        let look = |(round, word): (u64, &str)| {
            let access = match &word[..1] {
                "o" => PortAccess::Open,
                "r" => PortAccess::Restricted,
                _ => PortAccess::Closed,
            };
            let reached = (&word[1..2] != "?").then_some([&word[1..2] == "+"; 2]);
            let health =
                ProxyHealth { arrivals: [word[2..].parse().unwrap(); 2], ..ProxyHealth::default() };
            let answer = IngressCheck { proxy: Some(health), problem: None, firewall: [access; 2] };
            match watch.observe(answer, reached, Duration::from_secs(round * 30)).closed[1] {
                Some(Barrier::Firewall) => 'F',
                Some(Barrier::Network) => 'N',
                Some(Barrier::NoProxy) => 'P',
                None => '.',
            }
        };
        assert_eq!(String::from_iter((0..).zip(looks.split(' ')).map(look)), expected, "{looks}");
    }

    #[test]
    fn a_blocked_port_is_closed_until_it_opens() {
        check(NodeWatch::default(), "o+5 o-9 o?9 o-9 o+9", ".NNN.");
        check(NodeWatch::default(), "o?5 c?9 c?9 o?9", ".FF.");
        // The firewall lets other nodes through to every port.
        check(NodeWatch::default(), "c+0 c+0", "FF");
        check(NodeWatch::default(), "o-0 o-0 o-0", "..N");
    }

    #[test]
    fn a_restricted_port_is_not_closed_even_in_a_quiet_night() {
        check(NodeWatch::default(), "o+5 r-5 r-5 r-5 c-5", "....F");
        check(NodeWatch::default(), "o-0 o-1 o-1 o-1 o-0 o-0", "......");
        check(NodeWatch::default(), "o+5 o-5 o-6 o-6 c-6", ".N..F");
    }

    #[test]
    fn a_new_leader_goes_on_from_the_outcome_of_the_last() {
        check(NodeWatch::inherited(false), "o?7 o-7 o-7 o-7", "....");
        check(NodeWatch::inherited(true), "o-7 o-7 o-8", "NN.");
        check(NodeWatch::inherited(false), "o?7 c?7", ".F");
        // The machine has rebooted, and its firewall came back without the port.
        check(NodeWatch::inherited(false), "c?0", "F");
    }

    #[test]
    fn an_address_is_silent_only_if_another_of_its_family_answers() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let node = |number, tried: [(&str, bool); 2]| {
            let addresses = tried.map(|(text, answers)| (address(text), answers)).into();
            (NodeId::from_bits(number), NodeFindings { addresses, ..NodeFindings::default() })
        };
        let standings = IngressFindings::from([
            node(1, [("192.0.2.1", true), ("2001:db8::1", false)]),
            node(2, [("192.0.2.22", false), ("2001:db8::2", false)]),
        ]);
        assert_eq!(silent_addresses(&standings), [(NodeId::from_bits(2), address("192.0.2.22"))]);
    }
}
