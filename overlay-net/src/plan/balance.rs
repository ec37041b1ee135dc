//! Load balancing for virtual IPs and published ports: decides which task each connection goes to.
//!
//! Whenever a rule is added, or an element that jumps to a chain, the kernel validates every chain
//! of the table. To avoid that, virtual IPs share one chain per family, in which a service is
//! represented only by elements of plain sets and maps. The cost of changing a service is then
//! independent of the number of services.
//!
//! A published port has its own chain, and so does a virtual IP that is sticky or has very many
//! backends. The chain's rules pick a backend for each connection, at random or by the client's
//! address, from a map that belongs to the rule. So a change of backends replaces one chain and
//! touches nothing else. If there are no backends, connections are refused at once.

use super::input::PlanInput;
use super::marks::{self, OUTGOING, PUBLISHED};
use crate::nft::keys::{Chains, Sets, UDP, key_of_port, octets};
use crate::nft::{
    Element, Expr, Family, Meta, Nat, PacketVerdict, REG0, REG4, REG8, Rule, SetDefinition,
    SetValue, Side, Value,
};
use crate::ports::HostPort;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_model::messages::netstate::{NetEndpoint, NetService, NetState};
use shoal_model::network::Endpoint;
use shoal_model::spec::{PortConfig, Protocol, PublishMode};
use shoal_model::{NetworkId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The maximum number of clients that a service with sticky connections remembers, per chain and
/// family.
const STICKY_CLIENTS_MAX: u32 = 65_536;

/// The maximum number of backends of a virtual IP in the shared chain. Each possible backend adds
/// one rule that new connections must traverse.
const SHARED_BACKENDS_MAX: u32 = 16;

/// The name, without the family suffix, of the set of all virtual IPs.
const VIRTUAL: &str = "virtual";
/// The name, without the family suffix, of the map from each virtual IP that has its own chain to
/// that chain.
const OWN_CHAINS: &str = "vip";

const TYPE_INTEGER: (u32, u32) = (4, 4);

/// The endpoints of each service, sorted by id.
pub(super) type Members<'a> = BTreeMap<ServiceId, Vec<&'a NetEndpoint>>;

/// Adds the set elements and chains for the virtual IPs and published ports of all services.
pub(super) fn add_services(input: &PlanInput<'_>, sets: &mut Sets, chains: &mut Chains) {
    let members = members(input.state);
    let none = Vec::new();
    let mut published: BTreeMap<(Protocol, u16), Vec<Published<'_>>> = BTreeMap::new();
    for service in input.state.services.values() {
        let all = members.get(&service.id).unwrap_or(&none);
        let named = input.outlook.behind_name(service.on_partition, all.iter().copied());
        add_vips(input.state, service, &named, sets, chains);
        let current = ingress_ports(&service.ports).map(|port| (port, Some(port.target)));
        let former = ingress_ports(&service.former_ports).map(|port| (port, None));
        for (port, usual) in current.chain(former).filter(|(port, _)| !is_taken(input, port)) {
            let chain = format!("pub-{}-{}-{}", service.id, port.protocol.as_str(), port.published);
            let targets = targets_of(input, service, all, (port, usual));
            add_port(service, port, targets, (&chain, sets, chains));
            let key = (port.protocol, port.published);
            published.entry(key).or_default().push(Published { port, chain });
        }
    }
    for ((protocol, port), services) in published {
        lead_to_services(protocol, port, &services, sets, chains);
    }
}

/// A port of a service, and the chain that picks its backend.
struct Published<'a> {
    port: &'a PortConfig,
    chain: String,
}

/// Whether another process on this host already uses the port.
pub(super) fn is_taken(input: &PlanInput<'_>, port: &PortConfig) -> bool {
    input.taken_ports.contains(&HostPort { protocol: port.protocol, port: port.published })
}

pub(super) fn ingress_ports(ports: &[PortConfig]) -> impl Iterator<Item = &PortConfig> {
    ports.iter().filter(|port| port.mode == PublishMode::Ingress && port.published != 0)
}

pub(super) fn members(state: &NetState) -> Members<'_> {
    let mut members = Members::new();
    for endpoint in state.endpoints.values() {
        if let Some((service, _)) = endpoint.service {
            members.entry(service).or_default().push(endpoint);
        }
    }
    members
}

/// Returns the task addresses that published ports forward to: those in the service's first or only
/// network. If that network has no IPv6, the task's IPv6 address is in the network for published
/// ports.
pub(super) fn ingress_addresses(service: &NetService, member: &NetEndpoint) -> Vec<IpAddr> {
    if let Some(own) = &member.targets {
        return own.addresses.clone();
    }
    let first = match service.networks.first() {
        Some(first) => endpoint_in(member, first.network_id),
        None => member.endpoints.first(),
    };
    let own = |endpoint: &&Endpoint| {
        let mut networks = service.networks.iter();
        networks.any(|network| network.network_id == endpoint.network_id)
    };
    let beside = member.endpoints.iter().find(|endpoint| !own(endpoint));
    let ipv6 = [first, beside].into_iter().flatten().find_map(|endpoint| endpoint.ipv6);
    let ipv4 = first.map(|endpoint| IpAddr::V4(endpoint.ipv4));
    ipv4.into_iter().chain(ipv6.map(IpAddr::V6)).collect()
}

fn endpoint_in(member: &NetEndpoint, network: NetworkId) -> Option<&Endpoint> {
    member.endpoints.iter().find(|endpoint| endpoint.network_id == network)
}

pub(super) fn addresses(endpoint: &Endpoint) -> impl Iterator<Item = IpAddr> + use<> {
    std::iter::once(IpAddr::V4(endpoint.ipv4)).chain(endpoint.ipv6.map(IpAddr::V6))
}

fn add_vips(
    state: &NetState,
    service: &NetService,
    rotation: &[&NetEndpoint],
    sets: &mut Sets,
    chains: &mut Chains,
) {
    for vip in &service.vips {
        if !state.networks.contains_key(&vip.network_id) {
            continue;
        }
        let backends = Backends {
            addresses: rotation
                .iter()
                .filter_map(|member| endpoint_in(member, vip.network_id))
                .flat_map(addresses)
                .collect(),
            targets: None,
            sticky_s: service.sticky_s,
        };
        let is_shared = service.sticky_s.is_none_or(|seconds| seconds == 0)
            && count(&backends.of_family(Family::V4)) <= SHARED_BACKENDS_MAX;
        let own_chain = (!is_shared).then(|| format!("svc-{}-{}", service.id, vip.network_id));
        if let Some(chain) = &own_chain {
            backends.add_chain(chain, Vec::new(), sets, chains);
        }
        // The first backend is in the shared maps even if the service has its own chain. While the
        // service switches between the shared chain and its own, a packet may miss both, and then
        // goes to that first backend.
        let places = if is_shared { SHARED_BACKENDS_MAX } else { 1 };
        for vip in std::iter::once(IpAddr::V4(vip.ipv4)).chain(vip.ipv6.map(IpAddr::V6)) {
            sets.put_address(VIRTUAL, vip, None);
            if let Some(chain) = &own_chain {
                sets.put_address(OWN_CHAINS, vip, Some(Value::Jump(chain.clone())));
            }
            for (place, backend) in (1..=places).zip(backends.of_family(Family::of(vip))) {
                sets.put_address(&backends_at(place), vip, Some(Value::Data(octets(backend))));
            }
        }
    }
}

/// Returns the name, without the family suffix, of the map from each virtual IP to its backend at
/// position `place`.
fn backends_at(place: u32) -> String {
    format!("backend{place}_v")
}

pub(super) fn define_sets(sets: &mut Sets) {
    for family in Family::BOTH {
        let addresses = SetDefinition::of(family.key());
        let mut define = |name: &str, definition| {
            sets.define(&format!("{name}{}", family.suffix()), definition);
        };
        define(VIRTUAL, addresses);
        define(OWN_CHAINS, addresses.to(SetValue::Verdict));
        for place in 1..=SHARED_BACKENDS_MAX {
            define(&backends_at(place), addresses.to(family.value()));
        }
    }
}

/// Adds the chain that all virtual IPs of a family share, and returns the rule that sends
/// packets of containers there.
///
/// The chain runs from the last position to the first. If there is a backend at position `n`, it is
/// chosen with a probability of 1/n. That gives each backend an equal share, although no rule knows
/// how many backends there are.
pub(super) fn add_shared_chain(
    family: Family,
    container_prefix: &str,
    chains: &mut Chains,
) -> Rule {
    let named = |name: &str| format!("{name}{}", family.suffix());
    let of_family = || Rule::default().family(family);
    let to_backend = |rule: Rule, place: u32| {
        rule.address(family, Side::Destination, REG0)
            .with(Expr::lookup(&named(&backends_at(place)), REG0, Some(REG4)))
            .with(Expr::nat(Nat::Destination, family, REG4, None))
    };
    let by_address = of_family().address(family, Side::Destination, REG0);
    let mut rules = vec![
        by_address.with(Expr::verdict_of(&named(OWN_CHAINS), REG0)),
        Rule::default().protocol(UDP).count(UDP_FLOWS),
    ];
    rules.extend((2..=SHARED_BACKENDS_MAX).rev().map(|place| {
        let drawn = of_family().with(Expr::random(REG0, place)).with(Expr::equals(REG0, &[0; 4]));
        to_backend(drawn, place)
    }));
    // The rule is added twice, because on older kernels a look-up can miss an element that is
    // replaced at that very moment. The second look-up finds it.
    rules.extend([to_backend(of_family(), 1), to_backend(of_family(), 1)]);
    rules.extend(refusals());
    let chain = named("to_virtual");
    chains.add(&chain, rules);
    Rule::default()
        .input_starts(container_prefix, true)
        .address_in_set(family, Side::Destination, &named(VIRTUAL))
        .goes_to(&chain)
}

fn refusals() -> [Rule; 2] {
    [
        Rule::default().protocol(6).count("refused").resets(),
        Rule::default().count("refused").refuses(),
    ]
}

fn add_port(
    service: &NetService,
    port: &PortConfig,
    targets: Targets,
    (chain, sets, chains): (&str, &mut Sets, &mut Chains),
) {
    let mut rules: Vec<Rule> = Vec::new();
    if !port.allow.is_empty() {
        for family in Family::BOTH {
            let nets = of_family(&port.allow, family);
            let rule = Rule::default().family(family);
            let rule = if nets.is_empty() {
                rule
            } else {
                rule.address(family, Side::Source, REG0).with(Expr::lookup_absent(
                    ranges(family),
                    nets,
                    REG0,
                ))
            };
            rules.push(rule.count("not_allowed").ends(PacketVerdict::Drop));
        }
    }
    let backends = Backends {
        addresses: targets.keys().copied().collect(),
        targets: Some(targets),
        sticky_s: service.sticky_s,
    };
    backends.add_chain(chain, rules, sets, chains);
}

/// Returns the backends of a published port: the `members` that have this port and are in rotation.
/// `usual` is the target port for members that have no targets of their own.
fn targets_of(
    input: &PlanInput<'_>,
    service: &NetService,
    members: &[&NetEndpoint],
    (port, usual): (&PortConfig, Option<u16>),
) -> Targets {
    let target_in = |member: &NetEndpoint| match &member.targets {
        Some(own) => own.ports.get(&(port.protocol, port.published)).copied(),
        None => usual,
    };
    let publishers = members.iter().copied().filter(|member| target_in(member).is_some());
    let mut found = Targets::new();
    for member in input.outlook.rotation(service.on_partition, publishers) {
        let Some(port) = target_in(member) else { continue };
        let node = input.state.nodes.get(&member.node_id);
        let mark = match node {
            _ if input.is_here(member.node_id) => input.member_index.mark(PUBLISHED),
            Some(node) => input.member_index.mark(OUTGOING) | marks::number(&node.mesh),
            // Skip this backend, because no route to its node is known yet.
            None => continue,
        };
        let addresses = ingress_addresses(service, member);
        found.extend(addresses.into_iter().map(|address| (address, Target { port, mark })));
    }
    found
}

/// Sends a port's traffic to a service's chain: directly if a single service publishes the port on
/// all addresses, and otherwise by destination address.
fn lead_to_services(
    protocol: Protocol,
    port: u16,
    services: &[Published<'_>],
    sets: &mut Sets,
    chains: &mut Chains,
) {
    let key = key_of_port(protocol, port);
    if let [only] = services
        && only.port.addrs.is_empty()
    {
        sets.lead_key("published", key, &only.chain);
        return;
    }
    let name = format!("port-{}-{port}", protocol.as_str());
    let rules = services.iter().flat_map(|service| {
        let everywhere = service.port.addrs.is_empty();
        Family::BOTH.into_iter().filter_map(move |family| {
            let nets = of_family(&service.port.addrs, family);
            let rule = Rule::default().family(family);
            let rule = match (everywhere, nets.is_empty()) {
                (true, _) => rule,
                (false, true) => return None,
                (false, false) => rule
                    .address(family, Side::Destination, REG0)
                    .with(Expr::lookup_in(ranges(family), nets, REG0, None)),
            };
            Some(rule.goes_to(&service.chain))
        })
    });
    chains.add(&name, rules.collect());
    sets.lead_key("published", key, &name);
}

/// A set of ranges that belongs to one rule.
fn ranges(family: Family) -> SetDefinition {
    SetDefinition::of(family.key()).ranges()
}

/// The networks of a family as elements of a set of ranges. Overlapping or adjacent ranges are
/// merged.
fn of_family(nets: &[IpNet], family: Family) -> Vec<Element> {
    let nets: Vec<IpNet> = match family {
        Family::V4 => {
            let nets = nets.iter().filter_map(|net| match net {
                IpNet::V4(net) => Some(net.trunc()),
                IpNet::V6(_) => None,
            });
            let nets: Vec<Ipv4Net> = nets.collect();
            Ipv4Net::aggregate(&nets).into_iter().map(IpNet::V4).collect()
        }
        Family::V6 => {
            let nets = nets.iter().filter_map(|net| match net {
                IpNet::V4(_) => None,
                IpNet::V6(net) => Some(net.trunc()),
            });
            let nets: Vec<Ipv6Net> = nets.collect();
            Ipv6Net::aggregate(&nets).into_iter().map(IpNet::V6).collect()
        }
    };
    nets.iter()
        .map(|net| {
            let range = crate::nft::keys::range_of(*net);
            Element { key: range.key, end: range.end, value: None }
        })
        .collect()
}

/// The backends among which a chain distributes new connections.
struct Backends {
    addresses: Vec<IpAddr>,
    /// The target port and mark of each backend. With `None`, the client's destination port is
    /// kept, and no mark is set.
    targets: Option<Targets>,
    sticky_s: Option<u32>,
}

/// The backends of a published port.
type Targets = BTreeMap<IpAddr, Target>;

/// How a published port reaches one backend.
struct Target {
    /// The port in the container.
    port: u16,
    /// The connection mark, which shows that the backend is on this node, or else identifies the
    /// backend's node.
    mark: u32,
}

/// The name of the counter of load-balanced UDP flows.
pub(crate) const UDP_FLOWS: &str = "udp_flows";

/// The register for the mark. It lies after all other registers that a chain's rules use.
const REG_MARK: u32 = 17;

/// The nftables type and length of a packet or connection mark.
const TYPE_MARK: (u32, u32) = (19, 4);
/// The nftables type and length of a port.
const TYPE_PORT: (u32, u32) = (13, 2);

/// Returns the number by which sticky connections remember a backend. It fits into a mark, is never
/// 0, and stays the same while other backends come and go. For IPv6, the last bytes of the address
/// distinguish the backends of one subnet.
const fn number_of(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            u32::from_be_bytes([a, b, c, d])
        }
    }
}

impl Backends {
    fn of_family(&self, family: Family) -> Vec<IpAddr> {
        self.addresses.iter().copied().filter(|address| Family::of(*address) == family).collect()
    }

    fn add_chain(&self, name: &str, mut rules: Vec<Rule>, sets: &mut Sets, chains: &mut Chains) {
        rules.push(Rule::default().protocol(UDP).count(UDP_FLOWS));
        for family in Family::BOTH {
            let backends = self.of_family(family);
            let Some(first) = backends.first() else {
                continue;
            };
            match self.sticky_s {
                Some(seconds) if seconds > 0 => {
                    let memory = format!("stick{}-{name}", family.suffix());
                    let definition = SetDefinition {
                        learns_for_ms: Some(u64::from(seconds) * 1_000),
                        size_max: Some(STICKY_CLIENTS_MAX),
                        ..SetDefinition::of(family.key())
                            .to(SetValue::Data(TYPE_MARK.0, TYPE_MARK.1))
                    };
                    sets.define(&memory, definition);
                    rules.extend(self.sticky(family, &backends, &memory));
                }
                _ if backends.len() > 1 => rules.push(self.at_random(family, &backends)),
                _ => {}
            }
            // The kernel empties the maps of a replaced rule while packets are still traversing
            // that rule. This fallback rule handles those packets.
            rules.push(self.to_one(*first));
        }
        rules.extend(refusals());
        chains.add(name, rules);
    }

    fn at_random(&self, family: Family, backends: &[IpAddr]) -> Rule {
        let rule = Rule::default().family(family).with(Expr::random(REG0, count(backends)));
        let keys = (0u32..).zip(backends.iter().copied()).collect();
        self.change_destination(rule, family, TYPE_INTEGER, keys)
    }

    /// Returns the rules for sticky connections. A client goes to its previous backend, if that is
    /// still a backend. Otherwise the client's address selects a backend, the same one on every
    /// node, and the choice is remembered. Once the map of remembered clients is full, the address
    /// alone decides.
    ///
    /// The chosen backend is passed from rule to rule in the packet's mark. A single rule would
    /// need a lookup keyed by the result of another lookup, and `nft` 1.0.6 aborts when it lists
    /// such a rule.
    fn sticky(&self, family: Family, backends: &[IpAddr], memory: &str) -> [Rule; 7] {
        const NONE: [u8; 4] = [0; 4];
        // While an update changes the network, two backends may have the same number. The kernel
        // refuses a map with a repeated key, so only one of them is used.
        let mut numbers = BTreeSet::new();
        let distinct = backends.iter().copied().filter(|it| numbers.insert(number_of(*it)));
        let backends = &Vec::from_iter(distinct);
        let of_family = || Rule::default().family(family);
        let client = || of_family().address(family, Side::Source, REG0);
        let unknown =
            || of_family().with(Expr::meta(Meta::Mark, REG0)).with(Expr::equals(REG0, &NONE));
        let forget_choice =
            |rule: Rule| rule.with(Expr::load(REG0, &NONE)).with(Expr::set_mark(REG0));
        let marked = backends.iter().map(|address| element(number_of(*address), None));
        let by_address = (0u32..).zip(backends).map(|(place, address)| {
            let number = number_of(*address).to_ne_bytes().to_vec();
            element(place, Some(number))
        });
        let to_mark = SetDefinition::of(TYPE_INTEGER).to(SetValue::Data(TYPE_MARK.0, TYPE_MARK.1));
        let known =
            client().with(Expr::lookup(memory, REG0, Some(REG4))).with(Expr::set_mark(REG4));
        let gone = of_family().with(Expr::meta(Meta::Mark, REG0));
        let valid = SetDefinition::of(TYPE_MARK);
        let gone = gone.with(Expr::lookup_absent(valid, marked.collect(), REG0));
        // Remove the client's outdated entry first, because adding to a dynamic map never
        // overwrites an existing entry.
        let unlearned = unknown()
            .address(family, Side::Source, REG0)
            .with(Expr::meta(Meta::Mark, REG4))
            .with(Expr::unlearn(memory, REG0, REG4));
        let bytes = family.address_bytes();
        let new = unknown()
            .address(family, Side::Source, REG0)
            .with(Expr::hash(REG0, bytes, count(backends), REG4))
            .with(Expr::lookup_in(to_mark, by_address.collect(), REG4, Some(REG4)))
            .with(Expr::set_mark(REG4));
        let learned =
            client().with(Expr::meta(Meta::Mark, REG4)).with(Expr::learn(memory, REG0, REG4));
        let there = of_family().with(Expr::meta(Meta::Mark, REG0));
        let numbers = backends.iter().map(|address| (number_of(*address), *address));
        let there = self.change_destination(there, family, TYPE_MARK, numbers.collect());
        [forget_choice(of_family()), known, forget_choice(gone), unlearned, new, learned, there]
    }

    /// Extends a rule to rewrite the destination to the backend whose key is in the first register.
    fn change_destination(
        &self,
        rule: Rule,
        family: Family,
        key: (u32, u32),
        backends: Vec<(u32, IpAddr)>,
    ) -> Rule {
        let to = |value, values: Vec<Element>, register| {
            Expr::lookup_in(SetDefinition::of(key).to(value), values, REG0, Some(register))
        };
        let addresses =
            backends.iter().map(|(number, address)| element(*number, Some(octets(*address))));
        let rule = rule.with(to(family.value(), addresses.collect(), REG4));
        self.send_on(rule, family, |targets| {
            let map = |(kind, bytes), value: fn(&Target) -> Vec<u8>, register| {
                let values = backends.iter().filter_map(|(number, address)| {
                    Some(element(*number, Some(value(targets.get(address)?))))
                });
                to(SetValue::Data(kind, bytes), values.collect(), register)
            };
            // Use a constant if all backends have the same port, and a map otherwise. The ports
            // differ only while an update changes the target port.
            let ports = BTreeSet::from_iter(targets.values().map(|target| target.port));
            let port = match ports.first() {
                Some(only) if ports.len() == 1 => Expr::load(REG8, &only.to_be_bytes()),
                _ => map(TYPE_PORT, |target| target.port.to_be_bytes().to_vec(), REG8),
            };
            [map(TYPE_MARK, |target| target.mark.to_ne_bytes().to_vec(), REG_MARK), port]
        })
    }

    /// A rule that sends every connection to one backend, without a map.
    fn to_one(&self, backend: IpAddr) -> Rule {
        let family = Family::of(backend);
        let rule = Rule::default().family(family).with(Expr::load(REG4, &octets(backend)));
        self.send_on(rule, family, |targets| {
            let Target { port, mark } = targets[&backend];
            [Expr::load(REG_MARK, &mark.to_ne_bytes()), Expr::load(REG8, &port.to_be_bytes())]
        })
    }

    /// Completes a rule that has loaded the backend's address, by adding the destination NAT. For a
    /// published port, `load` returns the expressions that load the backend's mark and its port.
    fn send_on(
        &self,
        rule: Rule,
        family: Family,
        load: impl FnOnce(&Targets) -> [Expr; 2],
    ) -> Rule {
        let Some(targets) = &self.targets else {
            let rule = match self.sticky_s {
                Some(_) => rule.with(Expr::load(REG_MARK, &[0; 4])).with(Expr::set_mark(REG_MARK)),
                None => rule,
            };
            return rule.with(Expr::nat(Nat::Destination, family, REG4, None));
        };
        let [load_mark, load_port] = load(targets);
        rule.with(load_mark)
            .with(Expr::set_connection_mark(REG_MARK))
            .with(Expr::set_mark(REG_MARK))
            .with(load_port)
            .with(Expr::nat(Nat::Destination, family, REG4, Some(REG8)))
    }
}

/// An element with a number as its key.
fn element(number: u32, value: Option<Vec<u8>>) -> Element {
    Element { key: number.to_ne_bytes().to_vec(), end: None, value: value.map(Value::Data) }
}

fn count(backends: &[IpAddr]) -> u32 {
    u32::try_from(backends.len()).unwrap_or(u32::MAX)
}

/// A rule that exempts incoming packets for 127.0.0.0/8 from destination NAT. A neighbour can send
/// such packets, and the kernel drops them only if their destination is unchanged.
pub(super) fn not_to_forged_loopback() -> Rule {
    let loopback = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));
    Rule::default().address_within(Side::Destination, loopback).ends(PacketVerdict::Accept)
}

/// A rule that exempts packets for `[::1]` from destination NAT. That address is served separately,
/// because traffic from it never leaves the loopback device.
pub(super) fn not_to_loopback() -> Rule {
    let own = IpNet::V6(Ipv6Net::from(Ipv6Addr::LOCALHOST));
    Rule::default().address_within(Side::Destination, own).ends(PacketVerdict::Accept)
}

/// A rule that dispatches connections to published ports at the node's own addresses.
pub(super) fn to_published() -> Rule {
    const DESTINATION_PORT: u32 = 2;
    Rule::default()
        .destination_is_local()
        .with(Expr::meta(Meta::L4Proto, REG0))
        .with(Expr::transport_header(DESTINATION_PORT, 2, crate::nft::REG1))
        .with(Expr::verdict_of("published", REG0))
}

impl Family {
    /// Type and length of an address as a key.
    pub(crate) const fn key(self) -> (u32, u32) {
        match self {
            Self::V4 => (7, 4),
            Self::V6 => (8, 16),
        }
    }

    /// The type and length of an address as a map's value.
    pub(super) const fn value(self) -> SetValue {
        let (kind, bytes) = self.key();
        SetValue::Data(kind, bytes)
    }
}
