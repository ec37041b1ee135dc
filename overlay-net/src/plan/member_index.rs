//! Separates members of one cluster that share a network namespace. See
//! docs/explanations/overlay.md.

use shoal_model::ClusterId;

/// Maximum number of members in one network namespace.
pub const MEMBERS_MAX: u8 = 32;

/// The priority of the first member's rules, which come before everything but the table of local
/// addresses.
pub(crate) const MARK_PRIORITY: u32 = 21_300;

/// The UDP port that tunnels send to within the mesh. It is not VXLAN's usual port, so that we
/// never interfere with other programs' tunnels.
pub(crate) const TUNNEL_PORT: u16 = 21_328;

/// The metric of the routes that reject traffic to unassigned addresses. It is so high that any
/// other route is preferred.
const UNREACHABLE_METRIC: u32 = 4_278_198_272;

/// The number of rule priorities that each member has for its marks.
const MARK_PRIORITIES: u32 = 4;

/// The bits that are set in the link group of every cluster. A link in a local network uses its
/// container's address as its group. These bits form a multicast address in either byte order, and
/// no container has such an address, so the two kinds of groups never collide.
pub(crate) const GROUP_BITS: u32 = 0xe000_00e0;
pub(crate) const GROUP_MASK: u32 = 0xf000_00f0;

/// A member's index in its network namespace. It is local, and not visible to other nodes. A member
/// that is alone has index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct MemberIndex(pub u8);

impl MemberIndex {
    pub(crate) const fn is_first(self) -> bool {
        self.0 == 0
    }

    /// Returns this member's mark of the given kind. The member's index is stored above the two
    /// bits that distinguish the kinds.
    pub(crate) const fn mark(self, kind: u32) -> u32 {
        kind + ((self.0 as u32) << 18)
    }

    /// The priority of this member's first rule for marked packets.
    pub(crate) const fn mark_priority(self) -> u32 {
        MARK_PRIORITY + MARK_PRIORITIES * self.0 as u32
    }

    /// The priority of this member's source rules. They come after the mark rules of all members,
    /// since any member may serve a published port.
    pub(crate) const fn source_priority(self) -> u32 {
        Self(MEMBERS_MAX).mark_priority() + self.0 as u32
    }

    /// The table with this member's routes to other nodes. The first member uses the main table
    /// instead.
    pub(crate) const fn table(self) -> u32 {
        0x530f_0000 + self.0 as u32
    }

    /// The port of this member's tunnel. The kernel allows one tunnel per port and VXLAN network.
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

/// Whether `group` is the link group of any cluster.
pub(crate) const fn is_link_group(group: u32) -> bool {
    group & GROUP_MASK == GROUP_BITS
}
