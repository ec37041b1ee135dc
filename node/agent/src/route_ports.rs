//! Waits until a new container accepts connections on the target ports of its routes.
//!
//! The ports are probed only until they are first open. A program that is slow to accept under load
//! must not be taken out of rotation for that, because its load would move to the other replicas
//! and overload them too.

use crate::runtime::{Finding, TaskRuntime};
use shoal_model::ContainerId;
use shoal_model::spec::probe::{Check, ProbeKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest pause between two attempts to connect. The pause grows with the container's age, up
/// to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The ports that a container must open.
pub(crate) struct RoutePorts {
    /// Returns [`shoal_model::Task::route_ports`], which the managers may change during the wait.
    pub(crate) current: Box<dyn Fn() -> Vec<u16> + Send + Sync>,
    /// Whether all ports must be open. This is true while an update monitors the task, because the
    /// update can fail without harm. Otherwise one open port is enough, so that a mistake in one
    /// route does not take down the other routes at the next restart.
    pub(crate) needs_all: bool,
}

/// Calls `conclude` after each attempt with the reason why the container is not ready, and finally
/// to report that it is ready.
pub(crate) async fn wait(
    runtime: Arc<dyn TaskRuntime>,
    id: ContainerId,
    ports: RoutePorts,
    conclude: impl Fn(Option<String>),
) {
    let start = Instant::now();
    loop {
        let mut reasons = Vec::new();
        let current = (ports.current)();
        for port in &current {
            reasons.extend(why_closed(&*runtime, id, *port).await);
        }
        if reasons.is_empty() || (!ports.needs_all && reasons.len() < current.len()) {
            conclude(None);
            return;
        }
        conclude(reasons.into_iter().next());
        sleep((start.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

async fn why_closed(runtime: &dyn TaskRuntime, id: ContainerId, port: u16) -> Option<String> {
    let check = Check::Tcp { port };
    let probe = |kind| runtime.probe(id, kind, &check, CONNECT_TIMEOUT);
    // Only the liveness probe tries loopback. Run it before the readiness probe, so that a port
    // that opens between the two probes is not reported as listening only on loopback.
    if probe(ProbeKind::Liveness).await != Finding::Passed {
        return Some(format!("port {port} does not accept connections"));
    }
    (probe(ProbeKind::Readiness).await != Finding::Passed).then(|| {
        format!(
            "it listens only on 127.0.0.1:{port}, which requests can't reach: listen on 0.0.0.0"
        )
    })
}
