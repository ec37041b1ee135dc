//! The system call that sets the priority of Raft's threads. It is passed to the manager from here,
//! because the manager has no unsafe code.

use shoal_raft::Priority;
use std::io;

/// The real-time priority, on the scale from 1 to 99. It is above ordinary work, and below the
/// kernel's own threads.
const REALTIME_PRIORITY: libc::c_int = 10;

/// Sets the priority of the calling thread.
pub(crate) fn set(priority: Priority) -> io::Result<()> {
    let (policy, sched_priority) = match priority {
        Priority::Realtime => (libc::SCHED_FIFO, REALTIME_PRIORITY),
        Priority::Normal => (libc::SCHED_OTHER, 0),
    };
    // SAFETY: the parameter outlives the call, which only reads it.
    let result =
        unsafe { libc::sched_setscheduler(0, policy, &libc::sched_param { sched_priority }) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
