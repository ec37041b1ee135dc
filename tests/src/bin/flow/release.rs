//! Simulates one version of a service, which needs time to start and to stop.
//!
//! The variable `BEHAVIOR` is `Good`, `Crashes` or `NeverReady`. The program has no socket until it
//! listens, and it never takes SIGTERM off its pending signals. So /proc shows what it is doing.

use crate::serve::{STOPPING, accept};
use anyhow::{Context as _, Result, ensure};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The time from the program's start until it listens.
const START: Duration = Duration::from_secs(1);
/// How long a crashing version serves before it crashes.
const LIFE: Duration = Duration::from_secs(3);
/// The time from the stop signal until the program exits.
const STOP: Duration = Duration::from_secs(1);
const POLL_PERIOD: Duration = Duration::from_millis(50);

pub(crate) fn run(port: u16) -> Result<()> {
    block_stop_signal();
    let behavior = std::env::var("BEHAVIOR").context("failed to read `BEHAVIOR`")?;
    if runs_for((behavior != "NeverReady").then_some(START)) {
        let everywhere = (Ipv4Addr::UNSPECIFIED, port);
        let listener = TcpListener::bind(everywhere).context("failed to listen")?;
        std::thread::spawn(move || accept(&listener));
        ensure!(!runs_for((behavior == "Crashes").then_some(LIFE)), "this version crashes");
    }
    STOPPING.store(true, Ordering::Relaxed);
    std::thread::sleep(STOP);
    Ok(())
}

/// Waits for `time`, or forever if it is `None`. Returns false as soon as the stop signal arrives.
fn runs_for(time: Option<Duration>) -> bool {
    let start = Instant::now();
    while !is_stop_signal_pending() {
        if time.is_some_and(|time| start.elapsed() >= time) {
            return true;
        }
        std::thread::sleep(POLL_PERIOD);
    }
    false
}

/// Blocks SIGTERM. Threads that start later inherit the signal mask.
fn block_stop_signal() {
    // SAFETY: all zeros are an empty set, and the pointers are valid or may be null.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
    }
}

fn is_stop_signal_pending() -> bool {
    // SAFETY: all zeros are an empty set, and the pointers are valid.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigpending(&raw mut set);
        libc::sigismember(&raw const set, libc::SIGTERM) == 1
    }
}
