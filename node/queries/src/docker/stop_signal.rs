//! Tells a program that is slow to end from one that never gets its signal.
//!
//! The kernel drops a signal to the first process of a container unless that asks for it. A shell
//! that runs a script does not, so Docker has always had to kill such a container.

use shoal_model::spec::container::Signal;
use std::fs;

/// How often a process is checked for ignoring a signal. It can begin or end its wait for the
/// signal between the reads of its `status` and `syscall` files.
const LOOKS: usize = 3;

/// Whether it is certain that the process would not notice the signal. Empty means `SIGTERM`.
pub(super) fn is_ignored(pid: u32, signal: &str) -> bool {
    let name = if signal.is_empty() { "TERM" } else { signal };
    let Ok(signal) = name.parse::<Signal>() else { return false };
    let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let look = || notices(&read("status")?, &read("syscall")?, signal);
    (0..LOOKS).all(|_| look() == Some(false))
}

/// Whether the process is a Node.js that runs on after it has got the signal. Unless the program
/// sets a handler, Node's own removes itself and sends the signal again, which is then dropped.
pub(super) fn was_dropped(pid: u32, signal: &str) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|program| program.ends_with("node"))
        && is_ignored(pid, signal)
}

/// Whether a process would notice the signal: it has a handler, or blocks the signal in order to
/// wait for it, as MySQL and `docker-init` do. During that wait the kernel shows the signal as not
/// blocked.
fn notices(status: &str, syscall: &str, signal: Signal) -> Option<bool> {
    let mask = |key: &str| {
        let digits = status.lines().find_map(|line| line.strip_prefix(key))?;
        u64::from_str_radix(digits.trim(), 16).ok()
    };
    let wanted = mask("SigCgt:")? | mask("SigBlk:")?;
    let call = syscall.split(' ').next()?.parse().ok();
    Some(wanted & (1 << (signal.number() - 1)) != 0 || call == Some(nix::libc::SYS_rt_sigtimedwait))
}

#[cfg(test)]
mod tests {
    use super::notices;

    #[test]
    fn a_signal_is_noticed_by_a_handler_a_mask_or_a_wait() {
        let waiting = format!("{} 0x7ffc", nix::libc::SYS_rt_sigtimedwait);
        for (status, syscall, expected) in [
            ("SigBlk:\t0\nSigCgt:\t10002", "running\n", Some(false)),
            ("SigBlk:\t0\nSigCgt:\t4000", "running\n", Some(true)),
            ("SigBlk:\t4000\nSigCgt:\t0", "running\n", Some(true)),
            ("SigBlk:\t0\nSigCgt:\t0", waiting.as_str(), Some(true)),
            ("", "", None),
        ] {
            assert_eq!(notices(status, syscall, "TERM".parse().unwrap()), expected, "{status}");
        }
    }
}
