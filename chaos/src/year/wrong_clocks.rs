//! The same shop, while the clock of a worker, of the leader or of all nodes jumps by a day in the
//! middle of each release.

use super::day::{PATIENCE, STRETCH_MIN, complete_jobs};
use super::evening::{DAY, NODES, containers_of};
use super::shop::{SHOP, WEB_REPLICAS};
use super::team::Team;
use crate::world::World;
use shoal_model::Timestamp;
use shoal_model::stack::DeploymentState;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A clock goes ahead, then behind, and is then set right.
const JUMPS_IN_DAYS: [i64; 3] = [1, -2, 1];

pub(super) async fn live(world: World) -> turmoil::Result {
    shoal_spawn::spawn(complete_jobs(world.clone()));
    let mut team = Team::new(world.clone());
    timeout(PATIENCE, team.work(0)).await.map_err(|_| "the first release hangs")?;
    let leader = world.leader().ok_or("there is no leader")?;
    let mut releases = 1;
    for nodes in [NODES..=NODES, leader..=leader, 1..=NODES] {
        for days in JUMPS_IN_DAYS {
            let what = format!("the clocks of nodes {nodes:?} jump by {days} days");
            let jump = async {
                // Wait until the release's first new task has started, so that the clocks jump
                // before the task has proved healthy.
                while count(&world, "shop_web").0 <= WEB_REPLICAS * releases {
                    sleep(Duration::from_millis(50)).await;
                }
                world.trace().note(format_args!("{what}"));
                let ns = Timestamp::from_unix(DAY).0 * days;
                nodes.clone().for_each(|node| world.machine(node).clock.jump(ns));
            };
            let release = async { tokio::join!(team.release(releases), jump) };
            timeout(PATIENCE, release).await.map_err(|_| format!("{what}: the release hangs"))?;
            releases += 1;
            sleep(STRETCH_MIN).await;
            let state = world.newest().ok_or("there is no store")?;
            let outcome = state.stack_by_name(SHOP).map(|stack| stack.current.state);
            let seen = ["shop_db", "shop_web", "preview000_web"].map(|name| count(&world, name));
            let web = (WEB_REPLICAS * releases, WEB_REPLICAS);
            if outcome != Some(DeploymentState::Completed)
                || seen != [(1, 1), web, (WEB_REPLICAS, WEB_REPLICAS)]
            {
                return Err(format!("{what}: {outcome:?}; started and running: {seen:?}").into());
            }
        }
    }
    Ok(())
}

fn count(world: &World, service: &str) -> (u64, u64) {
    world.newest().map_or((0, 0), |state| containers_of(world, &state, service))
}
