//! The pace of a simulated day.

use crate::world::World;
use std::time::Duration;
use tokio::time::sleep;

/// The shortest stretch of a day. Each loop of the leader makes a full pass in it, and so notices
/// the date.
pub(super) const STRETCH_MIN: Duration = Duration::from_secs(31);
/// How long the team's work may take, and then again how long the cluster may take to be well.
pub(super) const PATIENCE: Duration = Duration::from_secs(150);
pub(super) const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// The programs of jobs end after a moment.
pub(super) async fn complete_jobs(world: World) {
    loop {
        sleep(LOOK_PERIOD).await;
        let Some(state) = world.newest() else { continue };
        for job in state.services().filter(|service| service.spec.job.is_some()) {
            world.machines().for_each(|(_, machine)| machine.engine.complete(job.id));
        }
    }
}
