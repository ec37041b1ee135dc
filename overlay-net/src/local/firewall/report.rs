//! Reads the current state of the host's firewall, and builds the warnings that users see about it.

use super::decisions::{Decisions, Skipped};
use super::legacy;
use super::packet::{Link, Packet, Position};
use super::program::{ChainName, Program, spell};
use super::tables::{self, BaseChain, Hook, Table};
use crate::Transport;
use crate::nft::{Family, NftError};
use shoal_model::route::reachability::PortAccess;
use shoal_model::spec::PortConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The maximum number of port warnings in one response.
const WARNINGS_MAX: usize = 16;
/// A placeholder port that is checked against the firewall when Shoal or the kernel will choose the
/// real port later.
const CHOSEN_PORT: u16 = 32_767;

/// A port of this machine that other machines should reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenPort {
    /// The listen address. The unspecified address means all addresses.
    pub address: IpAddr,
    pub transport: Transport,
    /// The port number. Zero means that a free port will be chosen later.
    pub port: u16,
}

impl ListenPort {
    /// Creates a port that listens on all addresses.
    pub const fn new(transport: Transport, port: u16) -> Self {
        Self { address: IpAddr::V4(Ipv4Addr::UNSPECIFIED), transport, port }
    }

    /// Returns a service's published port once for each address that it is published on. An address
    /// block is represented by its first address.
    pub fn of_service(port: &PortConfig) -> Vec<Self> {
        let everywhere = Self::new(port.protocol.into(), port.published);
        let blocks = port.addrs.iter().map(|block| Self { address: block.addr(), ..everywhere });
        blocks.chain(port.addrs.is_empty().then_some(everywhere)).collect()
    }
}

/// A point-in-time view of other programs' firewall rules in the calling thread's network
/// namespace.
pub struct Firewall {
    tables: Vec<Table>,
    /// The interface of each address, apart from link-local ones.
    links: BTreeMap<IpAddr, Link>,
    /// The interface of the default route.
    uplink: Link,
}

impl Firewall {
    /// Reads the rules from the kernel. Blocks for a few milliseconds.
    ///
    /// # Errors
    /// The kernel has no nftables, or the caller is not root.
    pub fn read() -> Result<Self, NftError> {
        let tables = tables::read()?;
        let links =
            if tables.is_empty() { BTreeMap::new() } else { links().map_err(NftError::Socket)? };
        let uplink = uplink_name().and_then(|name| links.values().find(|link| link.name == name));
        Ok(Self { uplink: uplink.cloned().unwrap_or_default(), tables, links })
    }

    /// The programs that drop connections from other machines, unless a rule allows them.
    pub fn programs(&self) -> Vec<Program> {
        let inbound = self.inbound(Ipv4Addr::UNSPECIFIED.into(), Transport::Tcp).into_iter();
        inbound.filter(|(_, it)| it.drops_by_default()).map(|(program, _)| program).collect()
    }

    /// Returns the programs that block other machines from reaching a port. A port that a rule
    /// opens to certain clients counts as open.
    pub fn closing(&self, port: ListenPort) -> Vec<Program> {
        closing(&self.inbound(port.address, port.transport), port.port)
    }

    /// Returns which clients the strictest chain allows to reach a TCP port of a host process.
    pub fn access(&self, port: u16) -> PortAccess {
        let inbound = self.inbound(Ipv4Addr::UNSPECIFIED.into(), Transport::Tcp);
        let each = inbound.iter().map(|(_, decisions)| {
            match (decisions.restricts(port), decisions.opens(port)) {
                (true, _) => PortAccess::Restricted,
                (false, true) => PortAccess::Open,
                (false, false) => PortAccess::Closed,
            }
        });
        each.max().unwrap_or(PortAccess::Open)
    }

    /// Returns a warning for each range of consecutive closed ports, with the command that opens
    /// the range. At most 16 are returned.
    pub fn closed_ports(&self, ports: impl IntoIterator<Item = ListenPort>) -> Vec<String> {
        let ports: BTreeSet<_> =
            ports.into_iter().filter(|port| !port.address.is_loopback()).collect();
        let ports = Vec::from_iter(ports);
        let mut warnings = Vec::new();
        for group in ports.chunk_by(|a, b| (a.address, a.transport) == (b.address, b.transport)) {
            let ListenPort { address, transport, .. } = group[0];
            let inbound = self.inbound(address, transport);
            let closed = group.iter().map(|it| (it.port, closing(&inbound, it.port)));
            let closed: Vec<_> = closed.filter(|(_, programs)| !programs.is_empty()).collect();
            for run in closed.chunk_by(|a, b| a.0 != 0 && a.0 + 1 == b.0 && a.1 == b.1) {
                let ((first, programs), (last, _)) = (&run[0], &run[run.len() - 1]);
                let warning = closed_warning(programs, transport, *first, *last);
                if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
        warnings
    }

    /// Returns a warning for each unreadable rule that might drop connections to one of the ports,
    /// which stay open despite that rule. At most 16 are returned.
    pub fn skipped_rules(&self, published: &[ListenPort]) -> Vec<String> {
        let exposed = published.iter().filter(|port| !port.address.is_loopback());
        let ports = Vec::from_iter(exposed.copied().collect::<BTreeSet<_>>());
        let mut found: BTreeMap<String, BTreeSet<(u16, Transport)>> = BTreeMap::new();
        for group in ports.chunk_by(|a, b| (a.address, a.transport) == (b.address, b.transport)) {
            let ListenPort { address, transport, .. } = group[0];
            for packet in self.packets_to(address, transport) {
                for (rule, port) in self.skipped_for(&packet, group) {
                    found.entry(rule).or_default().insert((port, transport));
                }
            }
        }
        let warnings = found.iter().map(|(rule, ports)| skipped_warning(rule, ports));
        warnings.take(WARNINGS_MAX).collect()
    }

    /// Returns a model of the first packet of a connection to `address`, once for each address
    /// family and interface through which the address is reachable.
    fn packets_to(&self, address: IpAddr, transport: Transport) -> Vec<Packet> {
        let packet =
            |family, link: &Link| Packet { input: link.clone(), ..Packet::new(family, transport) };
        if !address.is_unspecified() {
            return vec![packet(
                Family::of(address),
                self.links.get(&address).unwrap_or(&self.uplink),
            )];
        }
        let mut links = self.links();
        links.insert(&self.uplink.name, &self.uplink);
        links.values().flat_map(|link| Family::BOTH.map(|family| packet(family, link))).collect()
    }

    /// Returns the name of each unreadable rule that might affect one of `ports`, paired with that
    /// port. Ports that another rule already closes are skipped.
    fn skipped_for(&self, packet: &Packet, ports: &[ListenPort]) -> Vec<(String, u16)> {
        let chains = self.chains(Hook::Input).filter(|(table, _)| table.sees(packet.family));
        let later = Packet { position: Position::Later, ..packet.clone() };
        let decided = chains.map(|(table, base)| {
            (table, Decisions::of(table, base, packet), Decisions::of(table, base, &later))
        });
        let decided: Vec<_> = decided.collect();
        let mut found = Vec::new();
        for listen in ports {
            let port = if listen.port == 0 { CHOSEN_PORT } else { listen.port };
            if !decided.iter().all(|(_, first, _)| first.accepts_some(port)) {
                continue;
            }
            for (table, first, later) in &decided {
                let rules = first.skipped_at(port, later).into_iter();
                found.extend(rules.map(|rule| (rule_name(table, rule), listen.port)));
            }
        }
        found
    }

    /// Returns a warning for each iptables-legacy table that contains a drop rule, if that rule
    /// might be meant for one of the `published` ports.
    pub fn legacy_rule_warnings(published: &[ListenPort]) -> Vec<String> {
        if published.iter().all(|port| port.address.is_loopback()) {
            return Vec::new();
        }
        let warnings = legacy::with_drop_rules().map(|program| {
            format!(
                "`{program} filter INPUT` has rules that drop packets (see `{program} -S`), but \
                 published ports bypass them, because Shoal can't read them: switch to \
                 iptables-nft, or move the rules to `-t raw PREROUTING`"
            )
        });
        warnings.collect()
    }

    /// Returns a warning for each iptables-legacy chain with a drop policy. The rules of such a
    /// chain can be neither read nor changed.
    pub fn legacy_warnings() -> Vec<String> {
        let input = legacy::dropping(Hook::Input).map(|program| {
            format!(
                "`{program} filter INPUT` drops packets, but published ports bypass it, because \
                 Shoal can't read its rules: switch to iptables-nft, or publish on 127.0.0.1"
            )
        });
        let forward = legacy::dropping(Hook::Forward).map(|program| {
            format!(
                "`{program} filter FORWARD` drops packets, which may block published ports and \
                 containers' outbound connections: accept their traffic in that chain, or switch \
                 to iptables-nft"
            )
        });
        input.chain(forward).collect()
    }

    /// Returns the forward chains that drop IPv4 connections from `link` to the interface of the
    /// default route.
    pub(super) fn stopping(&self, link: &str) -> Vec<ChainName> {
        let input = Link { name: link.to_owned(), index: 0 };
        let packet = Packet::new(Family::V4, Transport::Tcp);
        let packet = Packet { input, output: self.uplink.clone(), ..packet };
        let chains = self.chains(Hook::Forward).filter(|(table, base)| {
            table.sees(Family::V4) && Decisions::of(table, base, &packet).drops_by_default()
        });
        chains.map(|(table, base)| ChainName::of(table, base)).collect()
    }

    pub(super) fn chains(&self, hook: Hook) -> impl Iterator<Item = (&Table, &BaseChain)> {
        let all =
            self.tables.iter().flat_map(|table| table.bases.iter().map(move |base| (table, base)));
        all.filter(move |(_, base)| base.hook == hook)
    }

    /// The interfaces that have an address, by name.
    pub(super) fn links(&self) -> BTreeMap<&str, &Link> {
        let others = self.links.iter().filter(|(address, _)| !address.is_loopback());
        others.map(|(_, link)| (link.name.as_str(), link)).filter(|it| it.0 != "lo").collect()
    }

    /// Returns how each input chain treats connections to `address`, with the program that manages
    /// the chain. The unspecified address is evaluated as IPv4.
    fn inbound(&self, address: IpAddr, transport: Transport) -> Vec<(Program, Decisions)> {
        let family = if address.is_unspecified() { Family::V4 } else { Family::of(address) };
        let input = self.links.get(&address).unwrap_or(&self.uplink).clone();
        let packet = Packet { input, ..Packet::new(family, transport) };
        let chains = self.chains(Hook::Input).filter(|(table, _)| table.sees(family));
        let decide = |(table, base)| {
            let decisions = Decisions::of(table, base, &packet);
            (Program::of(table, base, &decisions.path), decisions)
        };
        chains.map(decide).collect()
    }
}

fn closing(inbound: &[(Program, Decisions)], port: u16) -> Vec<Program> {
    let port = if port == 0 { CHOSEN_PORT } else { port };
    inbound.iter().filter(|(_, it)| !it.opens(port)).map(|(program, _)| program.clone()).collect()
}

fn closed_warning(programs: &[Program], transport: Transport, first: u16, last: u16) -> String {
    let names = programs.iter().map(Program::to_string).collect::<Vec<_>>().join(" and ");
    if first == 0 {
        return format!(
            "automatically assigned {transport} ports are closed by {names}: once a port is \
             assigned, run `shoal info` to see the command that opens it"
        );
    }
    let ports = first..=last;
    let commands = programs.iter().map(|program| program.open_command(transport, &ports));
    format!(
        "port {}/{transport} is closed by {names}, so other machines can't reach it. To open it, run as root: {}",
        spell(&ports, '-'),
        commands.collect::<Vec<_>>().join(" && ")
    )
}

/// Describes a skipped rule for the user: its location, the command that shows it, and the part of
/// it that can't be read.
fn rule_name(table: &Table, skipped: &Skipped) -> String {
    let Skipped { chain, index, expression, .. } = skipped;
    let family = table.family_word();
    let name = &table.name;
    let place = if table.is_of_iptables() {
        let number = index + 1;
        format!(
            "rule {number} of the firewall chain `{family} {name} {chain}` (see `{family}tables -t {name} -S {chain} {number}`)"
        )
    } else {
        let handle = table.rules(chain).get(*index).map_or(0, |rule| rule.handle);
        format!(
            "the rule with handle {handle} in the firewall chain `{family} {name} {chain}` (see `nft -a list chain {family} {name} {chain}`)"
        )
    };
    format!("{place} depends on {expression}")
}

fn skipped_warning(rule: &str, ports: &BTreeSet<(u16, Transport)>) -> String {
    const PORTS_NAMED_MAX: usize = 5;
    let named = ports.iter().take(PORTS_NAMED_MAX).map(|(port, transport)| match port {
        0 => format!("an automatically assigned {transport} port"),
        port => format!("{port}/{transport}"),
    });
    let mut named: Vec<String> = named.collect();
    if ports.len() > PORTS_NAMED_MAX {
        named.push(format!("{} more", ports.len() - PORTS_NAMED_MAX));
    }
    format!(
        "{rule}, which Shoal can't read. The rule therefore does not protect published ports \
         ({}): move it to a prerouting chain, such as that of `iptables -t mangle`, or write it \
         with plain addresses and ports",
        named.join(", ")
    )
}

fn links() -> std::io::Result<BTreeMap<IpAddr, Link>> {
    let found = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        let v6 = address.as_sockaddr_in6().filter(|v6| !v6.ip().is_unicast_link_local());
        let address = v4.or(v6.map(|v6| IpAddr::V6(v6.ip())))?;
        // An address can have a label, such as `eth0:1`.
        let name = interface.interface_name.split(':').next()?.to_owned();
        Some((address, Link { index: nix::net::if_::if_nametoindex(name.as_str()).ok()?, name }))
    });
    Ok(found.collect())
}

/// The name of the interface that has the IPv4 default route. The columns of `/proc/net/route` are
/// the interface, the destination, five others, and the mask.
fn uplink_name() -> Option<String> {
    let routes = std::fs::read_to_string("/proc/thread-self/net/route").ok()?;
    routes.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, _, "00000000", ..] => Some(name.to_owned()),
        _ => None,
    })
}
