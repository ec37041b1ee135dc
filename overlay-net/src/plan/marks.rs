//! Marks, numbers and ports that the parts of the packet filter and the routes agree on. The marks are those of
//! the first [member index](super::MemberIndex).

use shoal_model::network::MeshAddress;

/// The part of a mark that holds its kind; the rest is a node's number.
pub(super) const KIND_MASK: u32 = 0xffff_0000;

/// On a packet, and on the connections of clients that came in here: goes through the tunnel to the node with the
/// number in the lower half. The routing table of that number leads there.
pub(super) const OUTGOING: u32 = 0x5310_0000;

/// On a connection to a published port whose backend is here.
pub(super) const PUBLISHED: u32 = 0x5311_0000;

/// On the connections that came in by the tunnel: their answers go back through it to the node with the number.
pub(super) const INCOMING: u32 = 0x5312_0000;

/// Mask that turns [`INCOMING`] into a reply's packet mark, by clearing the bit that [`OUTGOING`] lacks.
pub(super) const INCOMING_TO_OUTGOING: u32 = !(INCOMING ^ OUTGOING);

/// The mask under which [`OUTGOING`] and [`PUBLISHED`] are one: connections to published ports.
pub(super) const PUBLISHED_MASK: u32 = 0xfffe_0000;

/// Number of the tunnel's VXLAN network.
pub(crate) const TUNNEL_VNI: u32 = 0x0053_484f;

/// The number of a node in marks.
pub(super) const fn number(mesh: &MeshAddress) -> u32 {
    mesh.ipv4.to_bits() & !KIND_MASK
}

/// The zone of connection tracking for traffic through the tunnel from a node: its number. 0 is for all other traffic.
pub(super) const fn zone(mesh: &MeshAddress) -> u16 {
    let [.., high, low] = mesh.ipv4.octets();
    u16::from_be_bytes([high, low])
}
