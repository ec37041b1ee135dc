//! Tells the leader whether a volume's tasks accept connections yet, while the volume's first
//! backup is waiting for that.

use crate::context::Context;
use shoal_engine::VolumeRun;
use shoal_engine::config::NetworkMode;
use shoal_model::volume::feed::{Listening, VolumeOrder};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The bounds of the polling interval. The interval is a tenth of the time for which the same
/// containers have been running.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Reports whether the volume's tasks accept connections, for as long as this node is the volume's
/// primary node.
pub(crate) async fn watch(context: &Context) {
    let name = context.volume().name;
    let mut order = context.order.clone();
    while order.wait_for(is_wanted).await.is_ok() {
        let mut since = Instant::now();
        while is_wanted(&order.borrow()) {
            let runs = context.engine.volume_runs(&name);
            let mut listening = Listening::Unknown;
            for run in &runs {
                listening = listening.max(look(context, run).await);
            }
            context.report_held(|held| held.listening = listening);
            let pause = (since.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX);
            if timeout(pause, context.engine.volume_runs_changed(&name, &runs)).await.is_ok() {
                since = Instant::now();
            }
        }
        context.report_held(|held| held.listening = Listening::Unknown);
    }
}

fn is_wanted(order: &VolumeOrder) -> bool {
    let backups = &order.volume.status.backups;
    order.volume.policy.backup.is_some()
        && (backups.last_success.is_none() || backups.is_provisional)
}

async fn look(context: &Context, run: &VolumeRun) -> Listening {
    let Ok(info) = context.engine.inspect(&run.container.to_string()).await else {
        return Listening::Unknown;
    };
    // A task in the host's network is not examined, because the sockets there may belong to any
    // process.
    if !run.is_task || !run.writes || matches!(info.network_mode, NetworkMode::Host) {
        return Listening::Unknown;
    }
    let pid = info.state.pid;
    let is_deaf = shoal_spawn::spawn_blocking(move || pid == 0 || shoal_agent::is_deaf(pid));
    match is_deaf.await {
        Ok(false) => Listening::Yes,
        _ if info.config.exposed_ports.is_empty() => Listening::Unknown,
        _ => Listening::NotYet,
    }
}
