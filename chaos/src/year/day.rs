//! The pace of a simulated day.

use crate::world::World;
use std::time::Duration;
use tokio::time::sleep;

/// The minimum running time of a simulated day. It lets each of the leader's control loops make a
/// full pass, and so notice the new date.
pub(super) const STRETCH_MIN: Duration = Duration::from_secs(31);
/// The time limit for the team's daily work. The cluster then has the same time again to converge.
pub(super) const PATIENCE: Duration = Duration::from_secs(150);
pub(super) const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Makes the programs of jobs finish shortly after they start.
pub(super) async fn complete_jobs(world: World) {
    loop {
        sleep(LOOK_PERIOD).await;
        let Some(state) = world.newest() else { continue };
        for job in state.services().filter(|service| service.spec.job.is_some()) {
            world.machines().for_each(|(_, machine)| machine.engine.complete(job.id));
        }
    }
}
