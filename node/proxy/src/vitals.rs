//! Tracks whether a task is responsive.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The signs of life of one task, by port.
#[derive(Default)]
pub(crate) struct Vitals(Mutex<BTreeMap<u16, PortVitals>>);

#[derive(Clone, Copy, Default)]
pub(crate) struct PortVitals {
    /// When the task last responded to a request or to a check.
    pub(crate) alive_at: Option<Instant>,
    /// When the oldest request since the task's last response was sent.
    pub(crate) unanswered_since: Option<Instant>,
    /// How the last check failed. Cleared by any later response.
    pub(crate) fault: Option<Fault>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Refused,
    Silent,
}

impl Vitals {
    pub(crate) fn at(&self, port: u16) -> PortVitals {
        self.0.lock().get(&port).copied().unwrap_or_default()
    }

    /// Records that a request is being sent to `port`.
    pub(crate) fn asked(&self, port: u16) {
        self.0.lock().entry(port).or_default().unanswered_since.get_or_insert_with(Instant::now);
    }

    /// Records that a request to `port` received a response, with any status.
    pub(crate) fn answered(&self, port: u16) {
        let answered = PortVitals { alive_at: Some(Instant::now()), ..PortVitals::default() };
        self.0.lock().insert(port, answered);
    }

    /// Records that the program reacted to a connection. That does not prove that it responds to
    /// requests.
    pub(crate) fn reacted(&self, port: u16) {
        let mut ports = self.0.lock();
        let vitals = ports.entry(port).or_default();
        vitals.alive_at = Some(Instant::now());
        vitals.fault = None;
    }

    /// Records the failure of a check that started at `began`. It is ignored if a client has
    /// received a response since then.
    pub(crate) fn failed(&self, port: u16, fault: Fault, began: Instant) {
        let mut ports = self.0.lock();
        let vitals = ports.entry(port).or_default();
        if vitals.alive_at.is_none_or(|alive_at| alive_at < began) {
            vitals.fault = Some(fault);
        }
    }
}
