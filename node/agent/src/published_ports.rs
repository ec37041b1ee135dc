//! Watches which of its published TCP ports a container listens on.
//!
//! The managers use this information to tell the task's successor which ports it must open. The
//! successor is not ready until it listens on those ports.

use crate::runtime::{Running, TaskRuntime};
use shoal_model::task::AwaitedPorts;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The minimum interval between two reads of the container's sockets. The interval grows with the
/// container's age.
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// The maximum interval between two reads of the container's sockets while the task is waiting for
/// a port to open.
const WAITING_PAUSE_MAX: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Polls the container's sockets. After each poll, calls `conclude` with the `targets` that are
/// open, and the reason if the container is not ready. A port that closes later never takes the
/// task out of rotation.
pub(crate) async fn watch(
    runtime: Arc<dyn TaskRuntime>,
    running: Running,
    targets: BTreeSet<u16>,
    mut awaited: Option<AwaitedPorts>,
    conclude: impl Fn(Option<Vec<u16>>, Option<String>),
) {
    let start = Instant::now();
    let (mut open, mut pause_min) = (None, PAUSE_MIN);
    loop {
        let read = runtime.listeners(&running).await.map(|all| &all.tcp_ports & &targets);
        if read.is_some() && read != open {
            // Each change is a write to the store, so the pause grows with every change.
            (open, pause_min) = (read, (pause_min * 2).min(PAUSE_MAX));
        }
        let closed = awaited.as_ref().and_then(|it| missing(it, open.as_ref(), start.elapsed()));
        awaited.take_if(|_| closed.is_none());
        let reason = closed.map(|port| format!("it does not listen on port {port} yet"));
        conclude(open.as_ref().map(|open| open.iter().copied().collect()), reason);
        let pause = (start.elapsed() / 16).max(pause_min);
        if awaited.is_some() {
            sleep(pause.min(WAITING_PAUSE_MAX)).await;
        } else if pause < PAUSE_MAX && open.as_ref() != Some(&targets) {
            sleep(pause).await;
        } else {
            shoal_spawn::beat::pause(PAUSE_MAX).await;
        }
    }
}

/// Returns a port that the task must still open before it is ready, if there is one.
fn missing(awaited: &AwaitedPorts, open: Option<&BTreeSet<u16>>, age: Duration) -> Option<u16> {
    let is_open = |port: &u16| open.is_some_and(|open| open.contains(port));
    let is_over = awaited.limit_ms.is_some_and(|ms| age >= Duration::from_millis(ms))
        || (!awaited.needs_all && awaited.ports.iter().any(is_open));
    awaited.ports.iter().copied().find(|port| !is_over && !is_open(port))
}
