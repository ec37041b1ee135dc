//! Handles a stop signal that arrives before the program has installed its signal handler.
//!
//! The kernel drops a signal sent to a container's first process unless that process has a handler
//! for it (pid_namespaces(7)). A program that is stopped while it starts, or while its entrypoint
//! script runs, would therefore keep running for its whole grace period and then be killed.

use std::time::Duration;

/// The interval between checks for the signal handler.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// A signal that the target process would not notice yet.
pub(super) struct EarlySignal {
    pid: u32,
    number: i32,
}

impl EarlySignal {
    /// Checks whether the process would miss the signal, and must be called before the signal is
    /// sent. Returns `None` if the process handles, blocks or ignores the signal, or has exited.
    pub(super) fn of(pid: u32, number: i32) -> Option<Self> {
        let signal = Self { pid, number };
        (!signal.is_in(&["SigCgt", "SigBlk", "SigIgn"])?).then_some(signal)
    }

    /// Waits for `end`. If the process installs a handler for the early signal in the meantime,
    /// runs `repeat` once.
    pub(super) async fn repeat_until(signal: Option<Self>, repeat: impl Future, end: impl Future) {
        let repeating = async {
            if let Some(signal) = signal {
                // The program may have installed its handler just in time for the first signal.
                // This pause lets it end before the signal is repeated.
                tokio::time::sleep(LOOK_PERIOD).await;
                while signal.is_in(&["SigCgt"]) != Some(true) {
                    tokio::time::sleep(LOOK_PERIOD).await;
                }
                repeat.await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            _ = end => {}
            () = repeating => {}
        }
    }

    /// Returns whether the signal is set in any of these masks from proc_pid_status(5).
    fn is_in(&self, masks: &[&str]) -> Option<bool> {
        let bit = 1_u64.checked_shl(u32::try_from(self.number).ok()?.checked_sub(1)?)?;
        // The file is read as bytes, because the name of the process need not be UTF-8.
        let status = std::fs::read(format!("/proc/{}/status", self.pid)).ok()?;
        let status = String::from_utf8_lossy(&status);
        let fields = status.lines().filter_map(|line| line.split_once(":\t"));
        let mut chosen = fields.filter(|(name, _)| masks.contains(name));
        Some(
            chosen.any(|(_, mask)| u64::from_str_radix(mask, 16).is_ok_and(|mask| mask & bit != 0)),
        )
    }
}
