//! nftables over netlink: just the messages and expressions that our rule sets are made of.
//!
//! Format: include/uapi/linux/netfilter/nf_tables.h. A [`Batch`] is one transaction: the kernel
//! applies all of it or nothing. The `nft` program is never run; tests use it to verify the
//! results.

mod attrs;
mod batch;
mod expr;
mod family;
pub(crate) mod keys;
pub(crate) mod listing;
mod model;
mod rule;
mod set;
mod socket;
mod watch;

pub(crate) use attrs::Attrs;
pub(crate) use batch::{Batch, ChainHook, ChainKind};
pub(crate) use expr::{Expr, Meta, Nat, PacketVerdict};
pub(crate) use family::{Family, Side};
pub(crate) use model::{BaseChain, ChainModel, Model, Range, SetChanges, SetModel};
pub(crate) use rule::{IFNAME_BYTES, Rule, interface};
pub(crate) use set::{Element, SetDefinition, SetValue, Value};
pub use socket::NftError;
pub(crate) use socket::{Session, attributes, commit, counters, request, table_exists};
pub use watch::TableWatch;

/// `NFPROTO_IPV4`.
pub(crate) const FAMILY_IPV4: u8 = 2;
/// `NFPROTO_INET`: IPv4 and IPv6 in one table.
pub(crate) const FAMILY_INET: u8 = 1;
/// `NFPROTO_BRIDGE`.
pub(crate) const FAMILY_BRIDGE: u8 = 7;

/// The first of the 4-byte registers, `NFT_REG32_00`. A concatenated key occupies adjacent
/// registers.
pub(crate) const REG0: u32 = 8;
pub(crate) const REG1: u32 = 9;
/// The first register after an IPv6 address that starts in [`REG0`].
pub(crate) const REG4: u32 = 12;
/// The first register after two IPv6 addresses that start in [`REG0`].
pub(crate) const REG8: u32 = 16;
