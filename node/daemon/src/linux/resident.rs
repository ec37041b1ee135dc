//! Keeps the daemon's code in memory.
//!
//! When a machine runs out of memory, the kernel evicts the code pages of all programs before it
//! kills one. The daemon would then stall just when it has to stop the offending container and send
//! its heartbeats.

use std::ops::Range;
use std::{fs, io};

/// Locks each page of the program's code and constants in memory when it is first used. Unused
/// pages take no memory, and child processes don't inherit the locks.
pub(crate) fn lock_code() -> io::Result<()> {
    for range in fs::read_to_string("/proc/self/maps")?.lines().filter_map(read_only_file) {
        let start = std::ptr::without_provenance(range.start);
        // SAFETY: the call neither reads nor changes the memory, and the kernel checks the range.
        if unsafe { libc::mlock2(start, range.len(), libc::MLOCK_ONFAULT) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Returns the address range in a line of `/proc/self/maps`, if the line maps a file as read-only
/// or executable, and not writable.
fn read_only_file(line: &str) -> Option<Range<usize>> {
    let (addresses, rest) = line.split_once(' ')?;
    let (start, end) = addresses.split_once('-')?;
    let address = |digits| usize::from_str_radix(digits, 16).ok();
    (rest.starts_with("r-") && rest.contains(" /")).then_some(address(start)?..address(end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_and_the_constants_of_files_are_locked() {
        for (line, expected) in [
            ("1000-a000 r-xp 00002000 fe:00 17    /usr/bin/shoal", Some(0x1000..0xa000)),
            ("a000-b000 r--p 00000000 fe:00 17    /usr/bin/shoal", Some(0xa000..0xb000)),
            ("b000-c000 rw-p 0000b000 fe:00 17    /usr/bin/shoal", None),
            ("c000-d000 r-xp 00000000 00:00 0     [vdso]", None),
        ] {
            assert_eq!(read_only_file(line), expected, "{line}");
        }
    }
}
