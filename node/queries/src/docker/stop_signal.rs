//! Distinguishes a program that is slow to exit from one that never receives its stop signal.
//!
//! The kernel drops a signal to a container's first process unless that process handles the signal.
//! A shell that runs a script does not, so Docker could only ever stop such a container by killing
//! it.

use shoal_model::spec::container::Signal;
use std::fs;

/// The number of times that a process is checked for ignoring a signal. One check is not enough,
/// because the process can start or stop waiting for the signal between the reads of its `status`
/// and `syscall` files.
const LOOKS: usize = 3;

/// Whether the process would certainly not notice the signal. An empty `signal` means `SIGTERM`.
pub(super) fn is_ignored(pid: u32, signal: &str) -> bool {
    let name = if signal.is_empty() { "TERM" } else { signal };
    let Ok(signal) = name.parse::<Signal>() else { return false };
    let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let look = || notices(&read("status")?, &read("syscall")?, signal);
    (0..LOOKS).all(|_| look() == Some(false))
}

/// Whether the process is Node.js and has kept running after receiving the signal. Unless the
/// program sets a handler, Node's default handler removes itself and raises the signal again, which
/// the kernel then drops.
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
