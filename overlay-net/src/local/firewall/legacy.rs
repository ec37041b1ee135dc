//! Detects whether iptables-legacy drops packets. Its rules are not visible through nftables. This
//! module only reads them.
//!
//! The layouts are those of the kernel's `ip_tables.h` and `ip6_tables.h`, on 64-bit machines.

use super::tables::Hook;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use std::collections::BTreeSet;
use std::os::fd::AsRawFd as _;

const TABLE: &str = "filter";
const GET_INFO: i32 = 64;
const GET_ENTRIES: i32 = 65;
/// `struct ipt_getinfo`, and the offsets of `hook_entry`, `underflow` and `size` in it.
const INFO_BYTES: usize = 84;
const INFO_STARTS: usize = 36;
const INFO_POLICIES: usize = 56;
const INFO_SIZE: usize = 80;
/// Offsets in `struct ipt_get_entries`.
const ENTRIES_SIZE: usize = 32;
const ENTRIES_TABLE: usize = 40;
/// Offsets in `struct xt_standard_target`.
const TARGET_NAME: usize = 2;
const TARGET_VERDICT: usize = 32;
/// The encoding of the `DROP` target: `-NF_DROP - 1`.
const DROP: u32 = u32::MAX;

struct Family {
    name: &'static str,
    domain: AddressFamily,
    level: i32,
    /// The size in bytes of a rule without matches.
    entry_bytes: usize,
    /// The offset of `target_offset` in a rule. `next_offset` follows it.
    target_offset: usize,
}

static FAMILIES: [Family; 2] = [
    Family {
        name: "ip",
        domain: AddressFamily::Inet,
        level: libc::SOL_IP,
        entry_bytes: 112,
        target_offset: 88,
    },
    Family {
        name: "ip6",
        domain: AddressFamily::Inet6,
        level: libc::SOL_IPV6,
        entry_bytes: 168,
        target_offset: 140,
    },
];

/// Returns the programs, such as `ip6tables-legacy`, whose chain at `hook` has a drop policy.
pub(super) fn dropping(hook: Hook) -> impl Iterator<Item = String> {
    programs(move |table| table.drops_by_policy(hook))
}

/// Returns the iptables-legacy programs whose `INPUT` chain accepts by default, but leads to a rule
/// that drops or rejects.
pub(super) fn with_drop_rules() -> impl Iterator<Item = String> {
    programs(|table| !table.drops_by_policy(Hook::Input) && table.has_drop_rule() == Some(true))
}

fn programs(chosen: impl Fn(&FilterTable) -> bool) -> impl Iterator<Item = String> {
    let found = FAMILIES.iter().filter_map(read).filter(chosen);
    found.map(|table| format!("{}tables-legacy", table.family.name))
}

/// The table `filter` of one family, as the kernel lists it.
struct FilterTable {
    family: &'static Family,
    info: Vec<u8>,
    rules: Vec<u8>,
}

impl FilterTable {
    fn drops_by_policy(&self, hook: Hook) -> bool {
        let policy = number(&self.info, INFO_POLICIES + 4 * hook as usize);
        let target = policy.map(|rule| rule as usize + self.family.entry_bytes);
        target.and_then(|target| number(&self.rules, target + TARGET_VERDICT)) == Some(DROP)
    }

    /// Whether `INPUT`, or a chain that it jumps to, has a rule that drops. Returns `None` if the
    /// table is truncated.
    fn has_drop_rule(&self) -> Option<bool> {
        let short = |offset| Some(u16::from_ne_bytes(*self.rules.get(offset..)?.first_chunk()?));
        let of_input = |field| Some(number(&self.info, field + 4 * Hook::Input as usize)? as usize);
        let policy = of_input(INFO_POLICIES)?;
        let mut pending = vec![of_input(INFO_STARTS)?];
        let mut visited = BTreeSet::new();
        while let Some(rule) = pending.pop() {
            if rule == policy || !visited.insert(rule) {
                continue;
            }
            let target = rule + usize::from(short(rule + self.family.target_offset)?);
            let name = self.rules.get(target + TARGET_NAME..)?.split(|byte| *byte == 0).next()?;
            match (name, number(&self.rules, target + TARGET_VERDICT)) {
                (b"REJECT" | b"NFQUEUE", _) | (b"", Some(DROP)) => return Some(true),
                // An `ERROR` entry heads the next chain or ends the table, so the current chain
                // ends here.
                (b"ERROR", _) => continue,
                // A `verdict` that is not negative is the offset of a chain.
                (b"", Some(chain)) if chain.cast_signed() >= 0 => pending.push(chain as usize),
                _ => {}
            }
            pending.push(rule + usize::from(short(rule + self.family.target_offset + 2)?));
        }
        Some(false)
    }
}

fn read(family: &'static Family) -> Option<FilterTable> {
    // Check the list of loaded tables first, because querying a table that does not exist would
    // create it.
    let names = format!("/proc/thread-self/net/{}_tables_names", family.name);
    std::fs::read_to_string(names).ok()?.lines().find(|name| *name == TABLE)?;
    let socket = socket(family.domain, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).ok()?;
    let get = |option, mut buffer: Vec<u8>| {
        buffer[..TABLE.len()].copy_from_slice(TABLE.as_bytes());
        let at = buffer.as_mut_ptr().cast();
        let mut length = u32::try_from(buffer.len()).ok()?;
        // SAFETY: the pointer and the length are those of one buffer.
        let result =
            unsafe { libc::getsockopt(socket.as_raw_fd(), family.level, option, at, &mut length) };
        (result == 0).then_some(buffer)
    };
    let info = get(GET_INFO, vec![0; INFO_BYTES])?;
    let size = number(&info, INFO_SIZE)?;
    let mut entries = vec![0; ENTRIES_TABLE + size as usize];
    entries[ENTRIES_SIZE..][..4].copy_from_slice(&size.to_ne_bytes());
    let rules = get(GET_ENTRIES, entries)?.split_off(ENTRIES_TABLE);
    Some(FilterTable { family, info, rules })
}

fn number(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}
