//! The reason why a manager has permanently left its role, recorded once by the first component to
//! notice.

use parking_lot::Mutex;
use std::sync::Arc;

/// Why Raft stopped. The first reason is kept, because later ones are its consequences.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopCause(Arc<Mutex<Option<Cause>>>);

#[derive(Debug)]
struct Cause {
    reason: String,
    restart: Option<Restart>,
}

/// Why a stopped manager should be restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// The file system was full. The manager acknowledged no failed write, and its successful
    /// writes are intact.
    NoSpace,
    /// Another manager has shown that this one's log has lost acknowledged entries. The next start
    /// reports that as damage.
    LogLost,
}

impl StopCause {
    /// Records the reason.
    pub(crate) fn set(&self, reason: String) {
        self.insert(reason, None);
    }

    /// Records that writing the files failed with `err`.
    pub(crate) fn set_failed_write(&self, what: &str, err: &std::io::Error) {
        use std::io::ErrorKind;
        let no_space = matches!(err.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        self.insert(
            format!("{what} can't be written: {err}"),
            no_space.then_some(Restart::NoSpace),
        );
    }

    /// Records that the log lacks entries which this member has acknowledged.
    pub(crate) fn set_log_lost(&self, reason: String) {
        self.insert(reason, Some(Restart::LogLost));
    }

    fn insert(&self, reason: String, restart: Option<Restart>) {
        let mut cause = self.0.lock();
        cause.get_or_insert(Cause { reason, restart });
    }

    /// Returns the reason to restart Raft. Returns `None` while Raft is running, or if it must stay
    /// stopped.
    pub(crate) fn restart(&self) -> Option<Restart> {
        self.0.lock().as_ref()?.restart
    }

    /// The reason, if there is one.
    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().as_ref().map(|cause| cause.reason.clone())
    }
}
