//! Damage to a manager's Raft files, and the checks that it is repaired, and that no intact log is
//! mistaken for a damaged one.

use crate::disk::MemoryDisk;
use crate::milestone::Milestone;
use crate::world::World;
use rand::RngExt as _;
use rand::rngs::StdRng;
use shoal_model::{NodeRole, RaftNodeId};
use shoal_store::State;
use std::path::{Path, PathBuf};

/// A size that covers a log segment's header and at least its first frame.
const BLOCK_BYTES: usize = 512;

/// A member of Raft whose files may be damaged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Victim {
    pub(crate) number: u64,
    pub(crate) raft_id: RaftNodeId,
}

/// Damages the files of a stopped Raft member in one of several ways, and returns a description of
/// the damage.
pub(crate) fn inflict(world: &World, victim: Victim, random: &mut StdRng) -> &'static str {
    let machine = world.machine(victim.number);
    let disk = &machine.disk;
    let directory = machine.data_root.join("raft");
    let segment = last_segment(disk, &directory.join(format!("log-{}", victim.raft_id)));
    let at = random.random_range(0..BLOCK_BYTES);
    match random.random_range(0..6) {
        0 => {
            disk.damage(&segment, |bytes| bytes[BLOCK_BYTES + at] ^= 1);
            "a flipped bit"
        }
        1 => {
            disk.damage(&segment, |bytes| bytes.truncate(at * BLOCK_BYTES));
            "a segment that is cut short"
        }
        2 => {
            disk.damage(&segment, |bytes| bytes[BLOCK_BYTES..].fill(0));
            "a segment without its frames"
        }
        3 => {
            disk.lose(&segment);
            "no last segment"
        }
        4 => {
            disk.lose(&directory.join("member"));
            "no member record"
        }
        _ => {
            disk.lose(&directory);
            "no directory"
        }
    }
}

fn last_segment(disk: &MemoryDisk, log: &Path) -> PathBuf {
    let names = disk.names_in(log).into_iter();
    log.join(names.filter(|name| name.starts_with("log-")).max().unwrap_or_default())
}

/// Returns the Raft voters if they are exactly the planned managers, and all of them are running
/// and agree on that membership. Only then does the quorum survive the loss of any one log.
pub(crate) fn settled_voters(world: &World) -> Option<Vec<Victim>> {
    let state = world.newest()?;
    let mut voters = Vec::new();
    for number in world.candidates() {
        let node = state.node(world.node_id(number)?)?;
        let role = world.wanted_role(number);
        if node.spec.role != role {
            return None;
        }
        if role == NodeRole::Manager {
            voters.push(Victim { number, raft_id: node.manager.as_ref()?.raft_id });
        }
    }
    let agrees = |voter: &Victim| {
        let members = world.members(voter.number);
        members.len() == voters.len()
            && voters
                .iter()
                .all(|it| members.iter().any(|one| one.voter && one.raft_id == it.raft_id))
    };
    voters.iter().all(agrees).then_some(voters)
}

/// Whether `state` still lists the Raft id of the damaged member.
pub(crate) fn is_unhealed(world: &World, state: &State) -> bool {
    let mut places = state.nodes().filter_map(|node| node.manager.as_ref());
    let damaged = world.with_plan(|plan| plan.damaged);
    damaged.is_some_and(|(_, raft_id)| places.any(|place| place.raft_id == raft_id))
}

/// Whether node `number` is the one whose log was damaged.
pub(crate) fn is_victim(world: &World, number: u64) -> bool {
    world.with_plan(|plan| plan.damaged).is_some_and(|(victim, _)| victim == number)
}

/// Checks that only the deliberately damaged manager ever has its log replaced.
pub(crate) fn check(world: &World, state: &State) {
    let replaced = state.nodes().filter(|node| !node.logs_replaced_at.is_empty());
    for number in replaced.filter_map(|node| world.number_of(node.id)) {
        if is_victim(world, number) {
            world.reach(Milestone::LogReplaced);
        } else {
            world.trace().violation(format!("the sound log of node{number} was replaced"));
        }
    }
}
