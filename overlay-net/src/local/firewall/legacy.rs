//! The policies of `INPUT` and `FORWARD` in iptables-legacy, which nftables does not show. Read only.
//!
//! The layouts are those of the kernel's `ip_tables.h` and `ip6_tables.h`, on 64-bit machines.

use super::tables::Hook;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use std::os::fd::AsRawFd as _;

const TABLE: &str = "filter";
const GET_INFO: i32 = 64;
const GET_ENTRIES: i32 = 65;
/// `struct ipt_getinfo`, and the offsets of `underflow` and `size` in it.
const INFO_BYTES: usize = 84;
const INFO_POLICIES: usize = 56;
const INFO_SIZE: usize = 80;
/// Offsets in `struct ipt_get_entries`.
const ENTRIES_SIZE: usize = 32;
const ENTRIES_TABLE: usize = 40;
/// Offset in `struct xt_standard_target`.
const TARGET_VERDICT: usize = 32;
/// `-NF_DROP - 1`.
const DROP: u32 = u32::MAX;

struct Family {
    name: &'static str,
    domain: AddressFamily,
    level: i32,
    /// Of a rule without matches.
    entry_bytes: usize,
}

const FAMILIES: [Family; 2] = [
    Family { name: "ip", domain: AddressFamily::Inet, level: libc::SOL_IP, entry_bytes: 112 },
    Family { name: "ip6", domain: AddressFamily::Inet6, level: libc::SOL_IPV6, entry_bytes: 168 },
];

/// The programs, such as `ip6tables-legacy`, in which the policy of the chain at `hook` is to drop.
pub(super) fn dropping(hook: Hook) -> impl Iterator<Item = String> {
    let found = FAMILIES.iter().filter(move |family| policy(family, hook) == Some(DROP));
    found.map(|family| format!("{}tables-legacy", family.name))
}

fn policy(family: &Family, hook: Hook) -> Option<u32> {
    // Asking for a table that is not there would create it.
    let names = format!("/proc/thread-self/net/{}_tables_names", family.name);
    std::fs::read_to_string(names).ok()?.lines().find(|name| *name == TABLE)?;
    let socket = socket(family.domain, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).ok()?;
    let get = |option, mut buffer: Vec<u8>| {
        buffer[..TABLE.len()].copy_from_slice(TABLE.as_bytes());
        let (at, mut length) = (buffer.as_mut_ptr().cast(), u32::try_from(buffer.len()).ok()?);
        // SAFETY: the pointer and the length are those of one buffer.
        let result =
            unsafe { libc::getsockopt(socket.as_raw_fd(), family.level, option, at, &mut length) };
        (result == 0).then_some(buffer)
    };
    let info = get(GET_INFO, vec![0; INFO_BYTES])?;
    let size = number(&info, INFO_SIZE)?;
    let mut entries = vec![0; ENTRIES_TABLE + size as usize];
    entries[ENTRIES_SIZE..][..4].copy_from_slice(&size.to_ne_bytes());
    let rule = ENTRIES_TABLE + number(&info, INFO_POLICIES + 4 * hook as usize)? as usize;
    number(&get(GET_ENTRIES, entries)?, rule + family.entry_bytes + TARGET_VERDICT)
}

fn number(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}
