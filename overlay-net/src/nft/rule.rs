//! Rules: sequences of expressions.

use super::attrs::Attrs;
use super::expr::{AnonymousSet, Expr, Meta, PacketVerdict};
use super::family::{Family, Side};
use super::set::verdict_goto;
use ipnet::IpNet;

/// Length of interface names in nftables: `IFNAMSIZ`.
pub(crate) const IFNAME_BYTES: usize = 16;

/// An nftables rule: a sequence of expressions, with builder methods for the matches and actions
/// that our chains use.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Rule(Vec<Expr>);

impl Rule {
    pub(crate) fn with(mut self, expr: Expr) -> Self {
        self.0.push(expr);
        self
    }

    pub(crate) fn input_is(self, name: &str) -> Self {
        self.with(Expr::meta(Meta::InputName, super::REG0))
            .with(Expr::equals(super::REG0, &interface(name)))
    }

    pub(crate) fn input_is_not(self, name: &str) -> Self {
        self.with(Expr::meta(Meta::InputName, super::REG0))
            .with(Expr::differs(super::REG0, &interface(name)))
    }

    pub(crate) fn output_is(self, name: &str) -> Self {
        self.with(Expr::meta(Meta::OutputName, super::REG0))
            .with(Expr::equals(super::REG0, &interface(name)))
    }

    pub(crate) fn output_is_not(self, name: &str) -> Self {
        self.with(Expr::meta(Meta::OutputName, super::REG0))
            .with(Expr::differs(super::REG0, &interface(name)))
    }

    /// `ct state established,related`.
    pub(crate) fn established(self) -> Self {
        const ESTABLISHED_RELATED: u32 = 1 << 1 | 1 << 2;
        self.with(Expr::conntrack(0, super::REG0))
            .with(Expr::mask(super::REG0, &ESTABLISHED_RELATED.to_ne_bytes()))
            .with(Expr::differs(super::REG0, &[0; 4]))
    }

    /// Matches `ct status dnat`. There is no negated form, as a packet that conntrack calls invalid
    /// would match neither.
    pub(crate) fn destination_was_changed(self) -> Self {
        const IPS_DST_NAT: u32 = 1 << 5;
        self.with(Expr::conntrack(2, super::REG0))
            .with(Expr::mask(super::REG0, &IPS_DST_NAT.to_ne_bytes()))
            .with(Expr::differs(super::REG0, &[0; 4]))
    }

    /// `fib daddr type local`.
    pub(crate) fn destination_is_local(self) -> Self {
        const RTN_LOCAL: u32 = 2;
        self.with(Expr::destination_kind(super::REG0))
            .with(Expr::equals(super::REG0, &RTN_LOCAL.to_ne_bytes()))
    }

    /// Matches the link group of the input interface (`iifgroup`).
    pub(crate) fn input_group(self, group: u32) -> Self {
        self.with(Expr::meta(Meta::InputGroup, super::REG0))
            .with(Expr::equals(super::REG0, &group.to_ne_bytes()))
    }

    /// Matches the link group of the output interface (`oifgroup`).
    pub(crate) fn output_group(self, group: u32) -> Self {
        self.with(Expr::meta(Meta::OutputGroup, super::REG0))
            .with(Expr::equals(super::REG0, &group.to_ne_bytes()))
    }

    /// The kernel's names of the rule's expressions.
    pub(super) fn outline(&self) -> Vec<&'static str> {
        self.0.iter().map(|expr| expr.name).collect()
    }

    /// `meta nfproto`.
    pub(crate) fn family(self, family: Family) -> Self {
        self.with(Expr::meta(Meta::Family, super::REG0))
            .with(Expr::equals(super::REG0, &[family.number()]))
    }

    /// Loads the packet's source or destination address. Valid only after [`Rule::family`].
    pub(crate) fn address(self, family: Family, side: Side, register: u32) -> Self {
        let offset = family.offset(side);
        self.with(Expr::network_header(offset, family.address_bytes(), register))
    }

    /// Matches if the input interface's name starts with `prefix`, or if it does not when `so` is
    /// false.
    pub(crate) fn input_starts(self, prefix: &str, so: bool) -> Self {
        self.with(Expr::meta(Meta::InputName, super::REG0)).with(starts(prefix, so))
    }

    /// Matches if the output interface's name starts with `prefix`, or if it does not when `so` is
    /// false.
    pub(crate) fn output_starts(self, prefix: &str, so: bool) -> Self {
        self.with(Expr::meta(Meta::OutputName, super::REG0)).with(starts(prefix, so))
    }

    /// `ct state new`.
    pub(crate) fn new_connection(self) -> Self {
        const NEW: u32 = 1 << 3;
        self.with(Expr::conntrack(0, super::REG0))
            .with(Expr::mask(super::REG0, &NEW.to_ne_bytes()))
            .with(Expr::differs(super::REG0, &[0; 4]))
    }

    /// Matches `ct direction reply` if `reply` is true, and `ct direction original` otherwise.
    pub(crate) fn reply(self, reply: bool) -> Self {
        self.with(Expr::direction(super::REG0)).with(Expr::equals(super::REG0, &[u8::from(reply)]))
    }

    /// `ct mark & MASK == VALUE`.
    pub(crate) fn connection_mark(self, mask: u32, value: u32) -> Self {
        self.with(Expr::connection_mark(super::REG0))
            .with(Expr::mask(super::REG0, &mask.to_ne_bytes()))
            .with(Expr::equals(super::REG0, &value.to_ne_bytes()))
    }

    /// `meta l4proto`.
    pub(crate) fn protocol(self, number: u8) -> Self {
        self.with(Expr::meta(Meta::L4Proto, super::REG0)).with(Expr::equals(super::REG0, &[number]))
    }

    /// Matches if the packet's address on `side` is in `net`.
    pub(crate) fn address_within(self, side: Side, net: IpNet) -> Self {
        self.family(Family::of_net(&net)).within(side, net)
    }

    /// Like `address_within`, for a rule that has already matched the packet's family.
    pub(crate) fn within(self, side: Side, net: IpNet) -> Self {
        let family = Family::of_net(&net);
        let (network, mask) = match net {
            IpNet::V4(net) => (net.network().octets().to_vec(), net.netmask().octets().to_vec()),
            IpNet::V6(net) => (net.network().octets().to_vec(), net.netmask().octets().to_vec()),
        };
        self.address(family, side, super::REG0)
            .with(Expr::mask(super::REG0, &mask))
            .with(Expr::equals(super::REG0, &network))
    }

    /// Matches if the packet's address on `side` is in the named set.
    pub(crate) fn address_in_set(self, family: Family, side: Side, set: &str) -> Self {
        self.family(family).address(family, side, super::REG0).with(Expr::lookup(
            set,
            super::REG0,
            None,
        ))
    }

    /// Clamps the TCP MSS to the route's MTU: `tcp flags syn / syn,rst tcp option maxseg size set
    /// rt mtu`.
    pub(crate) fn clamp_segment(self) -> Self {
        const SYN: u8 = 2;
        const RST: u8 = 4;
        const FLAGS: u32 = 13;
        let [load, turn] = Expr::route_segment(super::REG0);
        self.protocol(6)
            .with(Expr::transport_header(FLAGS, 1, super::REG0))
            .with(Expr::mask(super::REG0, &[SYN | RST]))
            .with(Expr::equals(super::REG0, &[SYN]))
            .with(load)
            .with(turn)
            .with(Expr::set_segment(super::REG0))
    }

    pub(crate) fn count(self, counter: &str) -> Self {
        self.with(Expr::counter(counter))
    }

    pub(crate) fn goes_to(self, chain: &str) -> Self {
        self.with(Expr::lead(&verdict_goto(chain)))
    }

    /// Refuses TCP connections with a reset.
    pub(crate) fn resets(self) -> Self {
        self.protocol(6).with(Expr::reset())
    }

    /// Resets TCP connections to IPv4 addresses that the host has no route to, so that a client
    /// falls back to IPv6 at once. The kernel's own ICMP errors are too strictly rate-limited for
    /// that.
    pub(crate) fn resets_unroutable(self) -> Self {
        const RTN_UNICAST: u32 = 1;
        self.with(Expr::destination_link(super::REG0))
            .with(Expr::equals(super::REG0, &[0; 4]))
            .with(Expr::destination_kind(super::REG0))
            .with(Expr::equals(super::REG0, &RTN_UNICAST.to_ne_bytes()))
            .resets()
    }

    /// Refuses with `port unreachable`.
    pub(crate) fn refuses(self) -> Self {
        self.with(Expr::unreachable())
    }

    pub(super) fn anonymous_sets(&self) -> impl Iterator<Item = &AnonymousSet> {
        self.0.iter().filter_map(|expr| expr.set.as_ref())
    }

    pub(crate) fn masquerade(self) -> Self {
        self.with(Expr::masquerade())
    }

    pub(crate) fn ends(self, verdict: PacketVerdict) -> Self {
        self.with(Expr::verdict(verdict))
    }

    /// Encodes the rule's expressions. `set_ids` are the ids of its anonymous sets, in order.
    pub(super) fn attributes(&self, set_ids: &[u32]) -> Attrs {
        let mut ids = set_ids.iter();
        self.0.iter().fold(Attrs::default(), |list, expr| {
            let data = match (&expr.set, ids.len()) {
                (Some(set), 1..) => {
                    let id = ids.next().copied().unwrap_or_default();
                    &expr.data.clone().text(1, set.name()).be32(4, id)
                }
                _ => &expr.data,
            };
            list.nested(1, &Attrs::default().text(1, expr.name).nested(2, data))
        })
    }
}

/// Compares the beginning of an interface's name.
fn starts(prefix: &str, so: bool) -> Expr {
    if so {
        Expr::equals(super::REG0, prefix.as_bytes())
    } else {
        Expr::differs(super::REG0, prefix.as_bytes())
    }
}

/// Encodes an interface name in the form that set keys use.
pub(crate) fn interface(name: &str) -> [u8; IFNAME_BYTES] {
    let mut bytes = [0; IFNAME_BYTES];
    let length = name.len().min(IFNAME_BYTES - 1);
    bytes[..length].copy_from_slice(&name.as_bytes()[..length]);
    bytes
}
