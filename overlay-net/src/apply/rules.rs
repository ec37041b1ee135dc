//! The host's routing rules as netlink messages. A rule's priority shows which member it belongs
//! to.

use crate::plan::{MarkRule, MemberIndex, OUTGOING_MARKS, PROTOCOL, Sender};
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage};

/// A routing rule of ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// Makes packets without one of our marks skip our other rules.
    Skip { ipv6: bool },
    /// Routes packets that have a certain mark through the routing table for that mark.
    Mark(MarkRule),
    /// The rule that `Skip` jumps to.
    End { ipv6: bool },
    /// Routes a sender's packets by this member's routing table.
    Sender(Sender),
}

impl Rule {
    pub(super) fn message(self, member_index: MemberIndex, mesh_device: &str) -> RuleMessage {
        let first = member_index.mark_priority();
        let mut message = RuleMessage::default();
        let (ipv6, priority) = match self {
            Self::Skip { ipv6 } => {
                let (value, mask) = OUTGOING_MARKS;
                message.header.action = RuleAction::Goto;
                message.header.flags = RuleFlags::Invert;
                message.attributes.extend([
                    RuleAttribute::FwMark(member_index.mark(value)),
                    RuleAttribute::FwMask(mask),
                    RuleAttribute::Goto(first + 2),
                ]);
                (ipv6, first)
            }
            Self::Mark(MarkRule { ipv6, mark }) => {
                message.header.action = RuleAction::ToTable;
                message.attributes.extend([
                    RuleAttribute::FwMark(mark),
                    RuleAttribute::FwMask(u32::MAX),
                    RuleAttribute::Table(mark),
                ]);
                (ipv6, first + 1)
            }
            Self::End { ipv6 } => {
                message.header.action = RuleAction::Nop;
                (ipv6, first + 2)
            }
            Self::Sender(sender) => {
                let (ipv6, selector) = match sender {
                    Sender::Own(net) => {
                        message.header.src_len = net.prefix_len();
                        (net.addr().is_ipv6(), RuleAttribute::Source(net.addr()))
                    }
                    Sender::Proxy(net) => {
                        message.header.dst_len = net.prefix_len();
                        message.attributes.push(RuleAttribute::IifName("lo".to_owned()));
                        (net.addr().is_ipv6(), RuleAttribute::Destination(net.addr()))
                    }
                    Sender::Mesh { ipv6 } => (ipv6, RuleAttribute::IifName(mesh_device.to_owned())),
                };
                message.header.action = RuleAction::ToTable;
                message.attributes.extend([selector, RuleAttribute::Table(member_index.table())]);
                (ipv6, member_index.source_priority())
            }
        };
        message.header.family = if ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
        message.attributes.extend([
            RuleAttribute::Priority(priority),
            RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL)),
        ]);
        message
    }
}

pub(super) fn rule_of(
    message: &RuleMessage,
    ipv6: bool,
    member_index: MemberIndex,
) -> Option<Rule> {
    let ours = RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL));
    if !message.attributes.contains(&ours) {
        return None;
    }
    let has_priority = |priority| message.attributes.contains(&RuleAttribute::Priority(priority));
    if has_priority(member_index.source_priority()) {
        let header = &message.header;
        let sender = message.attributes.iter().find_map(|attribute| match attribute {
            RuleAttribute::Source(from) => IpNet::new(*from, header.src_len).ok().map(Sender::Own),
            RuleAttribute::Destination(to) => {
                IpNet::new(*to, header.dst_len).ok().map(Sender::Proxy)
            }
            _ => None,
        });
        return Some(Rule::Sender(sender.unwrap_or(Sender::Mesh { ipv6 })));
    }
    if !(member_index.mark_priority()..=member_index.mark_priority() + 2).any(has_priority) {
        return None;
    }
    let mark = message.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::FwMark(mark) => Some(*mark),
        _ => None,
    });
    match (message.header.action, mark) {
        (RuleAction::Goto, _) => Some(Rule::Skip { ipv6 }),
        (RuleAction::Nop, _) => Some(Rule::End { ipv6 }),
        (_, Some(mark)) => Some(Rule::Mark(MarkRule { ipv6, mark })),
        (_, None) => None,
    }
}
