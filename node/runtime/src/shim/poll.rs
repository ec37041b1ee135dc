//! poll(2), and the timerfd and signalfd that let it wait for the deadline and for signals.

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::time::{ClockId, clock_gettime};
use shoal_model::primitives::fencing;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::time::Duration;

/// Identifies the event source that a polled descriptor belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PollToken {
    Signals,
    Deadline,
    Listener,
    /// The setup socket of the container's first process.
    Init,
    /// The setup socket of an exec'ed process.
    Exec(i32),
    Stdout,
    Stderr,
    Stdin,
    Connection(u64),
}

/// The descriptors polled in one round.
#[derive(Default)]
pub(super) struct Watch<'a> {
    fds: Vec<PollFd<'a>>,
    sources: Vec<PollToken>,
}

impl<'a> Watch<'a> {
    pub(super) fn add(&mut self, source: PollToken, fd: BorrowedFd<'a>, flags: PollFlags) {
        self.fds.push(PollFd::new(fd, flags));
        self.sources.push(source);
    }

    /// Waits, for about `limit` at most, and returns the ready sources with their events.
    pub(super) fn wait(
        mut self,
        limit: Option<Duration>,
    ) -> Result<Vec<(PollToken, PollFlags)>, Errno> {
        // Rounding down would make the loop spin for the last millisecond.
        let timeout = limit.map_or(PollTimeout::NONE, |limit| {
            PollTimeout::try_from(limit.as_millis() + 1).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut self.fds, timeout) {
            Ok(_) => {}
            Err(Errno::EINTR) => return Ok(Vec::new()),
            Err(errno) => return Err(errno),
        }
        let ready = self.fds.iter().zip(&self.sources).filter_map(|(fd, source)| {
            let events = fd.revents()?;
            (!events.is_empty()).then_some((*source, events))
        });
        Ok(ready.collect())
    }
}

/// Blocks the signals that the loop handles, and returns a signalfd for them.
pub(super) fn signals() -> Result<SignalFd, Errno> {
    let mut mask = SigSet::empty();
    // A shim exits on a request over its socket. Signals from a service manager or terminal do not
    // affect it.
    for signal in [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        mask.add(signal);
    }
    mask.thread_block()?;
    SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
}

/// The fencing deadline, on the clock that keeps running while the machine is suspended.
#[derive(Debug)]
pub(super) struct Deadline {
    timer: OwnedFd,
    stop_signal: Option<i32>,
    /// The time of the kill. It is set while the timer is armed for the stop signal, which comes
    /// earlier.
    kill_at_ns: Option<u64>,
}

impl Deadline {
    pub(super) fn new(stop_signal: Option<i32>) -> Result<Self, Errno> {
        let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
        // SAFETY: the call takes integers and touches no memory.
        let raw = Errno::result(unsafe { libc::timerfd_create(libc::CLOCK_BOOTTIME, flags) })?;
        // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
        let timer = unsafe { OwnedFd::from_raw_fd(raw) };
        Ok(Self { timer, stop_signal, kill_at_ns: None })
    }

    /// Sets or removes the deadline. A deadline in the past fires immediately.
    pub(super) fn set(&mut self, boottime_ns: Option<u64>) -> Result<(), Errno> {
        self.kill_at_ns = boottime_ns.filter(|_| self.stop_signal.is_some());
        let Some(kill_at) = self.kill_at_ns.map(Duration::from_nanos) else {
            return self.arm(boottime_ns);
        };
        let left = kill_at.saturating_sub(clock_gettime(ClockId::CLOCK_BOOTTIME)?.into());
        self.arm(u64::try_from((kill_at - fencing::grace(left)).as_nanos()).ok())
    }

    /// Schedules the kill for at most `grace` from now. Returns the stop signal, which is due now.
    pub(super) fn expire_within(&mut self, grace: Duration) -> Result<Option<i32>, Errno> {
        let now = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME)?);
        let latest_ns = u64::try_from(now.saturating_add(grace).as_nanos()).unwrap_or(u64::MAX);
        let kill_at_ns =
            self.kill_at_ns.take().map_or(latest_ns, |fence_ns| fence_ns.min(latest_ns));
        self.arm(Some(kill_at_ns))?;
        Ok(self.stop_signal)
    }

    /// Call this when the timer has fired. Returns the stop signal if that is due, and `None` if
    /// the kill is.
    pub(super) fn advance(&mut self) -> Option<i32> {
        let kill_at_ns = self.kill_at_ns.take();
        // Re-arming the timer also clears its readiness. If that fails, `None` is returned, so that
        // the kill does not depend on the timer.
        self.arm(kill_at_ns).ok().and(kill_at_ns).and(self.stop_signal)
    }

    /// Whether the timer has fired since it was last set.
    pub(super) fn has_fired(&self) -> bool {
        nix::unistd::read(&self.timer, &mut [0; 8]).is_ok()
    }

    fn arm(&self, boottime_ns: Option<u64>) -> Result<(), Errno> {
        // Zero would disarm the timer, so one nanosecond after boot is used, which is in the past
        // too.
        let ns = boottime_ns.map_or(0, |ns| ns.max(1));
        let value = libc::itimerspec {
            it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 },
            it_value: libc::timespec {
                tv_sec: (ns / 1_000_000_000).cast_signed(),
                tv_nsec: (ns % 1_000_000_000).cast_signed(),
            },
        };
        // SAFETY: the structure outlives the call; the null pointer says that the old value is not
        // wanted.
        Errno::result(unsafe {
            libc::timerfd_settime(
                self.timer.as_raw_fd(),
                libc::TFD_TIMER_ABSTIME,
                &raw const value,
                std::ptr::null_mut(),
            )
        })
        .map(drop)
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        std::os::fd::AsFd::as_fd(&self.timer)
    }
}
