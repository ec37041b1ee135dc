//! Frees processes when several containers, each within its bound, have taken all of the node's.
//! A database could not even accept a connection then.

use super::ranking;
use super::supervisor::{All, Supervisor};
use crate::event::Event;
use crate::event::bus::{self, EventBus};
use crate::info::ContainerInfo;
use actix::Addr;
use shoal_model::rank::Rank;
use shoal_runtime::NodeGroup;
use std::sync::Arc;
use std::time::Duration;

const LOOK_PERIOD: Duration = Duration::from_secs(2);

/// A container with less than this part of the node's processes is not the cause.
const SHARE_DIVISOR: u64 = 10;

/// Runs for as long as the engine does.
pub(crate) async fn watch(supervisor: Addr<Supervisor>, node: NodeGroup, events: Addr<EventBus>) {
    while supervisor.connected() {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        let Some(limit) = node.exhausted_processes() else { continue };
        let Ok(entries) = supervisor.send(All).await else { return };
        let infos: Vec<_> = entries.iter().map(|entry| entry.info()).collect();
        // This blocks for a moment, but a node without processes can start no thread for it.
        if let Some(event) = halve_largest(&infos, limit / SHARE_DIVISOR) {
            bus::publish(&events, event).await;
        }
    }
}

/// Spares tasks with data, plain containers, and whatever has stated its own bound.
fn halve_largest(infos: &[Arc<ContainerInfo>], processes_min: u64) -> Option<Event> {
    let (info, groups) = infos
        .iter()
        .filter(|info| info.rank().is_some_and(|rank| rank < Rank::WithData))
        .filter(|info| info.config.host.resources.pids_limit == 0)
        .filter_map(|info| Some((info, ranking::groups(info)?)))
        .filter(|(_, groups)| groups.processes() >= processes_min)
        .max_by_key(|(info, groups)| (info.rank() == Some(Rank::Chore), groups.processes()))?;
    groups.halve_processes().ok()?;
    tracing::warn!(container_id = %info.id, "killed half of a container's processes");
    Some(info.event("out_of_processes"))
}
