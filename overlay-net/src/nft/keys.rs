//! The collections that make up a packet filter, and the keys of their elements.

use crate::nft::{
    BaseChain, ChainHook, ChainKind, ChainModel, Expr, Family, Meta, REG0, Range, Rule,
    SetDefinition, SetModel, Side, Value,
};
use ipnet::IpNet;
use shoal_model::spec::Protocol;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The types and lengths of a protocol and of a port in a key.
pub(crate) const PROTOCOL: (u32, u32) = (12, 1);
pub(crate) const PORT: (u32, u32) = (13, 2);

/// The chains of the table that is being built.
pub(crate) struct Chains(pub(crate) BTreeMap<String, ChainModel>);

impl Chains {
    pub(crate) fn add(&mut self, name: &str, rules: Vec<Rule>) {
        self.0.insert(name.to_owned(), ChainModel { base: None, rules });
    }

    pub(crate) fn base(&mut self, name: &str, at: (ChainKind, ChainHook, i32), rules: Vec<Rule>) {
        let (kind, hook, priority) = at;
        let base = Some(BaseChain { kind, hook, priority });
        self.0.insert(name.to_owned(), ChainModel { base, rules });
    }
}

/// The sets of the table that is being built.
pub(crate) struct Sets(pub(crate) BTreeMap<String, SetModel>);

impl Sets {
    pub(crate) fn define(&mut self, name: &str, definition: SetDefinition) {
        self.0.insert(name.to_owned(), SetModel::new(definition));
    }

    pub(crate) fn put(&mut self, name: &str, range: Range, value: Option<Value>) {
        if let Some(set) = self.0.get_mut(name) {
            set.elements.insert(range, value);
        }
    }

    /// Adds an address to the set or map for its family.
    pub(crate) fn put_address(&mut self, name: &str, address: IpAddr, value: Option<Value>) {
        let name = format!("{name}{}", Family::of(address).suffix());
        self.put(&name, Range::one(octets(address)), value);
    }

    pub(crate) fn put_net(&mut self, name: &str, net: IpNet, value: Option<Value>) {
        let name = format!("{name}{}", Family::of_net(&net).suffix());
        self.put(&name, range_of(net), value);
    }

    pub(crate) fn lead_key(&mut self, name: &str, key: Vec<u8>, chain: &str) {
        self.put(name, Range::one(key), Some(Value::Goto(chain.to_owned())));
    }
}

/// The number of a protocol in IP's header.
pub(crate) const fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => TCP,
        Protocol::Udp => UDP,
    }
}

/// Encodes a protocol and a port as a set key.
pub(crate) fn key_of_port(protocol: Protocol, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    vec![protocol_number(protocol), 0, 0, 0, high, low, 0, 0]
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// A network as a half-open range of keys, from its first address to the one after its last.
pub(crate) fn range_of(net: IpNet) -> Range {
    let key = octets(net.network());
    let end = match net.broadcast() {
        IpAddr::V4(last) => last.to_bits().checked_add(1).map(|next| next.to_be_bytes().to_vec()),
        IpAddr::V6(last) => last.to_bits().checked_add(1).map(|next| next.to_be_bytes().to_vec()),
    };
    Range { key, end }
}

/// Returns the type of a concatenated key. Each field is padded to whole registers of four bytes.
pub(crate) const fn joined(first: (u32, u32), second: (u32, u32)) -> (u32, u32) {
    (first.0 << 6 | second.0, first.1.next_multiple_of(4) + second.1.next_multiple_of(4))
}

/// The type of address . protocol . port.
pub(crate) const fn socket_type(family: Family) -> (u32, u32) {
    joined(joined(family.key(), PROTOCOL), PORT)
}

/// Encodes a key of the form address . protocol . port. Each field is padded to whole registers of
/// four bytes.
pub(crate) fn socket_key(protocol: u8, at: SocketAddr) -> Vec<u8> {
    [&octets(at.ip())[..], &[protocol, 0, 0, 0], &at.port().to_be_bytes(), &[0, 0]].concat()
}

/// Extends a rule to load the packet's address . protocol . port on one `side` as a key, starting
/// at `REG0`.
pub(crate) fn load_socket(rule: Rule, family: Family, side: Side) -> Rule {
    let next = behind_address(family);
    let offset = if side == Side::Source { 0 } else { 2 };
    rule.address(family, side, REG0)
        .with(Expr::meta(Meta::L4Proto, next))
        .with(Expr::transport_header(offset, 2, next + 1))
}

/// The first register after an address that was loaded into `REG0`.
pub(crate) const fn behind_address(family: Family) -> u32 {
    REG0 + family.address_bytes() / 4
}
