//! The packet marks, numbers and ports that both the packet filter and the routes use. The marks
//! are those of the member with index 0, and `MemberIndex::mark` derives those of the other
//! members.

use shoal_model::network::MeshAddress;

/// The part of a mark that holds its kind; the rest is a node's number.
pub(super) const KIND_MASK: u32 = 0xffff_0000;

/// Marks traffic that goes through the tunnel to the node whose number is in the mark's lower half.
/// It is set on packets, and on the connections of clients that entered the cluster at this node.
/// The routing table whose number equals the mark leads to that node.
pub(super) const OUTGOING: u32 = 0x5310_0000;

/// Marks a connection to a published port whose backend is on this node.
pub(super) const PUBLISHED: u32 = 0x5311_0000;

/// Marks connections that arrived through the tunnel. Their replies go back through it, to the node
/// whose number is in the lower half of the mark.
pub(super) const INCOMING: u32 = 0x5312_0000;

/// Marks a connection whose backend is gone, so that its client gets a reset. All members use this
/// same mark.
pub(crate) const DEAD: u32 = 0x5313_0000;

/// Mask that turns [`INCOMING`] into a reply's packet mark, by clearing the bit that [`OUTGOING`]
/// lacks.
pub(super) const INCOMING_TO_OUTGOING: u32 = !(INCOMING ^ OUTGOING);

/// The mask under which `OUTGOING` and `PUBLISHED` are equal, so that it matches connections to
/// published ports.
pub(super) const PUBLISHED_MASK: u32 = 0xfffe_0000;

/// Number of the tunnel's VXLAN network.
pub(crate) const TUNNEL_VNI: u32 = 0x0053_484f;

/// Returns the number that identifies a node in packet marks: the lower half of its IPv4 mesh
/// address.
pub(super) const fn number(mesh: &MeshAddress) -> u32 {
    mesh.ipv4.to_bits() & !KIND_MASK
}

/// The conntrack zone for traffic that comes through the tunnel from a node, which equals that
/// node's number. Zone 0 is for all other traffic.
pub(super) const fn zone(mesh: &MeshAddress) -> u16 {
    let [.., high, low] = mesh.ipv4.octets();
    u16::from_be_bytes([high, low])
}
