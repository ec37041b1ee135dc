//! The number of a system call on each architecture, by the name that profiles use for it.
//!
//! The tables come from the crate `syscalls`. This module adds the calls that it lacks, and
//! corrects the names that it spells differently than profiles do.

use super::x32;
use std::str::FromStr;

/// The bit that is set in every number of the x32 ABI.
pub(super) const X32_BIT: u32 = 0x4000_0000;
/// Where the range of [`arm_private`] begins.
pub(super) const ARM_PRIVATE_BASE: u32 = 0xf_0000;

pub(super) fn x86_64(name: &str) -> Option<u32> {
    match name {
        // Only the kernel's own probes make this call, and it is not subject to filters.
        "uprobe" => None,
        _ => syscalls::x86_64::Sysno::from_str(name).ok().map(|call| call as u32),
    }
}

pub(super) fn x32(name: &str) -> Option<u32> {
    let number = match x32::SYSCALLS.binary_search_by_key(&name, |(known, _)| known) {
        Ok(index) => x32::SYSCALLS[index].1,
        Err(_) => x86_64(name)?,
    };
    Some(number | X32_BIT)
}

pub(super) fn x86(name: &str) -> Option<u32> {
    let name = match name {
        "break" => "r#break",
        "r#break" => return None,
        _ => name,
    };
    syscalls::x86::Sysno::from_str(name).ok().map(|call| call as u32)
}

pub(super) fn aarch64(name: &str) -> Option<u32> {
    let name = match name {
        "newfstatat" => "fstatat",
        "fstatat" => return None,
        "sync_file_range2" => "sync_file_range",
        _ => name,
    };
    syscalls::aarch64::Sysno::from_str(name).ok().map(|call| call as u32)
}

pub(super) fn arm(name: &str) -> Option<u32> {
    let name = if name == "sync_file_range2" { "arm_sync_file_range" } else { name };
    syscalls::arm::Sysno::from_str(name).ok().map(|call| call as u32)
}

/// The calls that only 32-bit ARM has. They have a range of their own.
pub(super) fn arm_private(name: &str) -> Option<u32> {
    let offset = match name {
        "breakpoint" => 1,
        "cacheflush" => 2,
        "usr26" => 3,
        "usr32" => 4,
        "set_tls" => 5,
        "get_tls" => 6,
        _ => return None,
    };
    Some(ARM_PRIVATE_BASE + offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_have_the_names_that_profiles_use() {
        assert_eq!(x86("break"), Some(17));
        assert_eq!(aarch64("newfstatat"), Some(79));
        assert_eq!(aarch64("fstatat"), None);
        assert_eq!(aarch64("sync_file_range2"), Some(84));
        assert_eq!(arm("sync_file_range2"), Some(341));
    }

    /// ARM's ordinary and private system calls must stay in separate ranges, because the compiler
    /// ends each range at the highest system call number that a profile names in it.
    #[test]
    fn the_private_calls_of_arm_stay_in_their_own_range() {
        assert_eq!(arm("set_tls"), None);
        assert_eq!(arm_private("set_tls"), Some(0xf_0005));
    }
}
