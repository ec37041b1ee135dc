//! Separates members of one cluster that share a network namespace. See docs/explanations/overlay.md.

use shoal_model::ClusterId;

/// Maximum number of members in one network namespace.
pub const MEMBERS_MAX: u8 = 32;

/// Where the rules of the first member index stand: before everything but the table of local addresses.
pub(crate) const MARK_PRIORITY: u32 = 21_300;

/// UDP port that tunnels send to, within the mesh. Not the usual one of VXLAN, so that others' tunnels are none of our
/// business.
pub(crate) const TUNNEL_PORT: u16 = 21_328;

/// Metric of the routes that reject traffic to addresses that no host has: after any other route.
const UNREACHABLE_METRIC: u32 = 4_278_198_272;

/// Priorities of rules that each member index has for its marks.
const MARK_PRIORITIES: u32 = 4;

/// The group of a local network's link is its container's address. These bits make a multicast address in either byte
/// order, which no container has.
pub(crate) const GROUP_BITS: u32 = 0xe000_00e0;
pub(crate) const GROUP_MASK: u32 = 0xf000_00f0;

/// A member's number in its network namespace. It is local: other nodes can't see it. A member that is alone has 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct MemberIndex(pub u8);

impl MemberIndex {
    pub(crate) const fn is_first(self) -> bool {
        self.0 == 0
    }

    /// A kind of mark as this member index uses it. The two bits below are those of the kinds.
    pub(crate) const fn mark(self, kind: u32) -> u32 {
        kind + ((self.0 as u32) << 18)
    }

    /// The first of its rules for marked packets.
    pub(crate) const fn mark_priority(self) -> u32 {
        MARK_PRIORITY + MARK_PRIORITIES * self.0 as u32
    }

    /// Its rules for sources. They follow the marks of all members, since any of them may serve a published port.
    pub(crate) const fn source_priority(self) -> u32 {
        Self(MEMBERS_MAX).mark_priority() + self.0 as u32
    }

    /// The routing table with its ways to other nodes. The first member index uses the main one.
    pub(crate) const fn table(self) -> u32 {
        0x530f_0000 + self.0 as u32
    }

    /// Where its tunnel listens. The kernel allows one tunnel per port and VXLAN network.
    pub(crate) const fn tunnel_port(self) -> u16 {
        TUNNEL_PORT + self.0 as u16
    }

    pub(crate) const fn unreachable_metric(self) -> u32 {
        UNREACHABLE_METRIC + self.0 as u32
    }
}

/// The link group of all overlay links of a cluster.
pub fn link_group(cluster: ClusterId) -> u32 {
    (cluster.bits() as u32 & !GROUP_MASK) | GROUP_BITS
}

/// Whether it is the group of some cluster.
pub(crate) const fn is_link_group(group: u32) -> bool {
    group & GROUP_MASK == GROUP_BITS
}
