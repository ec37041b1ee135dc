//! Compares the records of volumes with the generation markers that nodes have found on their
//! disks.
//!
//! A marker is only what a node reports, and the node may lie. So a marker delays tasks only right
//! after a cluster recovery, and never causes data to move.

use crate::arguments;
use shoal_model::cluster::level;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::found::{Doubt, FoundData, NodeData, Standstill};
use shoal_model::{Node, NodeId, Volume};
use shoal_store::State;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of stray data entries stored per node.
const STRAYS_MAX: usize = 256;

/// Whether a volume's record accounts for this data on the node.
pub(crate) fn is_on_record(state: &State, node_id: NodeId, found: &FoundData) -> bool {
    let Some((volume, epoch)) =
        found.marker.and_then(|(id, epoch)| Some((state.volume(id)?, epoch)))
    else {
        return false;
    };
    let is_current = is_in_place(volume, node_id, found) && epoch == volume.epoch;
    is_current
        || volume
            .status
            .former
            .iter()
            .any(|former| (former.node_id, former.epoch) == (node_id, epoch))
}

/// Whether tasks on the volume's primary node would get this data.
fn is_in_place(volume: &Volume, node_id: NodeId, found: &FoundData) -> bool {
    node_id == volume.node_id && !found.is_retained && found.name == volume.name
}

/// The data on the node that no record accounts for.
pub(crate) fn strays<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a FoundData> {
    node.data.strays.iter().filter(|found| !is_on_record(state, node.id, found))
}

/// Returns the epoch of the data, if its generation marker belongs to this volume.
pub fn epoch_of(volume: &Volume, found: &FoundData) -> Option<u64> {
    found.marker.filter(|(id, _)| *id == volume.id).map(|(_, epoch)| epoch)
}

/// Returns the data that contradicts the volume's record, newest first. Such data either has the
/// record's epoch or a later one, or has replaced the volume on the primary node.
pub fn conflicts<'a>(state: &'a State, volume: &Volume) -> Vec<(&'a Node, &'a FoundData)> {
    let contradicts = |node: &Node, found: &FoundData| match epoch_of(volume, found) {
        Some(epoch) => epoch >= volume.epoch,
        None => volume.status.doubt.is_some() && is_in_place(volume, node.id, found),
    };
    let all = state
        .nodes_with_data()
        .flat_map(|node| strays(state, node).map(move |found| (node, found)));
    let mut conflicts: Vec<_> = all.filter(|(node, found)| contradicts(node, found)).collect();
    conflicts.sort_by_key(|(_, found)| (Reverse(epoch_of(volume, found)), found.is_retained));
    conflicts
}

/// Returns the nodes whose generation markers volumes are still waiting for.
pub(crate) fn awaited(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes_with_data().filter(|node| node.data.owes_report)
}

/// An epoch above those of the volume's standby copies and of all data that contradicts its record.
/// `None` if the record's epoch plus one is already above them.
pub(crate) fn next_epoch(state: &State, volume: &Volume) -> Option<u64> {
    let copied = volume.status.copies.iter().filter_map(|copy| Some(copy.serial?.epoch));
    let newest = conflicts(state, volume)
        .into_iter()
        .filter_map(|(_, found)| epoch_of(volume, found))
        .chain(copied)
        .max()?;
    (newest > volume.epoch).then_some(newest + 1)
}

/// Returns the epoch at which a volume's record can be trusted again after a cluster recovery, or
/// `None` if it still can't be trusted.
///
/// The primary node may have a later epoch than the record, for example after a conversion. That is
/// not a conflict if it is the newest epoch anywhere, because the tasks keep the data that they
/// have now.
pub fn confirmed_epoch(state: &State, volume: &Volume) -> Option<u64> {
    if volume.status.doubt != Some(Doubt::Recovered) || awaited(state).next().is_some() {
        return None;
    }
    let conflicts = conflicts(state, volume);
    let Some(((node, newest), older)) = conflicts.split_first() else { return Some(volume.epoch) };
    let epoch = epoch_of(volume, newest).filter(|_| is_in_place(volume, node.id, newest))?;
    older.iter().all(|(_, found)| epoch_of(volume, found) < Some(epoch)).then_some(epoch)
}

/// A user-facing description of why a volume's record may be wrong.
pub struct Warning {
    pub reason: String,
    pub fix: String,
    /// A disk contradicts the record.
    pub is_conflict: bool,
}

/// Why the volume's record can't be trusted, and how to fix that.
pub fn warning(state: &State, volume: &Volume) -> Option<Warning> {
    let name = &volume.name;
    let holder = state.node_in_words(volume.node_id);
    let argument = || arguments::volume(state, volume);
    let is_own = |(node, found): &(&Node, &FoundData)| {
        volume.status.doubt.is_some()
            && is_in_place(volume, node.id, found)
            && epoch_of(volume, found).is_some()
    };
    if let Some((node, found)) =
        conflicts(state, volume).into_iter().find(|conflict| !is_own(conflict))
    {
        let place = node.display_name();
        let argument = argument();
        let from =
            if found.name == *name { String::new() } else { format!(" --from {}", found.name) };
        let epoch = epoch_of(volume, found)
            .map_or("another volume's generation marker".to_owned(), |epoch| {
                format!("epoch {epoch}")
            });
        return Some(Warning {
            reason: format!(
                "node `{place}` has data of volume `{name}` with {epoch}, but the cluster expects \
                 epoch {} on {holder}",
                volume.epoch
            ),
            fix: format!(
                "use that data with `shoal volume adopt {argument} --node {}{from}`, or keep the \
                 recorded data with `shoal volume adopt {argument}`",
                arguments::node(state, node)
            ),
            is_conflict: true,
        });
    }
    let (reason, fix) = match volume.status.doubt? {
        Doubt::Reverted(standby) => return Some(reverted(state, volume, standby)),
        Doubt::Unknown => (
            format!("{holder} has volume `{name}`, which is not in the recovered cluster state"),
            format!(
                "keep it with `shoal volume adopt {0}`, or make it a local volume with `shoal \
                 volume rm --cluster {0}`",
                argument()
            ),
        ),
        Doubt::Recovered => {
            let nodes: Vec<&Node> = awaited(state).collect();
            let names = level::names(&nodes, |_| true)?;
            let first = arguments::node(state, nodes.first()?);
            (
                format!(
                    "the cluster was recovered, and {names} may have newer data of volume `{name}`"
                ),
                format!(
                    "wait for that node; or make sure that it is powered off, then run `shoal \
                     node declare-off {first}` or `shoal node rm {first}`"
                ),
            )
        }
    };
    Some(Warning { reason, fix, is_conflict: false })
}

fn reverted(state: &State, volume: &Volume, standby: NodeId) -> Warning {
    let argument = arguments::volume(state, volume);
    let adoption = format!("keep the older data with `shoal volume adopt {argument}`");
    let as_of = volume.whole_copy_on(standby).and_then(|copy| copy.as_of);
    let fix = match state.node(standby).zip(as_of) {
        Some((node, as_of)) => format!(
            "use that standby copy from {} with `shoal volume failover {argument} --node {}`, or \
             {adoption}; the data that you don't choose is retained",
            as_of.format("%F %T UTC"),
            arguments::node(state, node)
        ),
        None => {
            format!("the cluster can't use that standby copy now; restore a backup, or {adoption}")
        }
    };
    let reason = format!(
        "the disk of {} was reverted to an earlier state, such as a snapshot, and the standby \
         copy of volume `{}` on {} is newer",
        state.node_in_words(volume.node_id),
        volume.name,
        state.node_in_words(standby)
    );
    Warning { reason, fix, is_conflict: true }
}

/// Returns the instruction that tells a node which tasks it must leave untouched.
pub fn standstill(state: &State, node_id: NodeId) -> Standstill {
    let Some(node) = state.node(node_id) else { return Standstill::default() };
    let held = state
        .volumes_by_node(node_id)
        .filter(|volume| volume.stands_still())
        .map(|volume| &volume.name);
    let is_contested = |found: &&FoundData| {
        let volume = found.marker.and_then(|(id, _)| state.volume(id));
        !found.is_retained && volume.is_some_and(|volume| volume.stands_still())
    };
    let contested = node.data.strays.iter().filter(is_contested).map(|found| &found.name);
    Standstill {
        volumes: held.chain(contested).cloned().collect(),
        keeps_unlisted: node.data.owes_report,
    }
}

/// Processes everything that a node has `found` on its disk. The node's first report after a
/// recovery also recreates the records of volumes that are newer than the backup, so that no task
/// starts with an empty volume instead.
///
/// `created` holds the volumes that other reports in the same pass have recreated.
pub fn take_report(
    state: &State,
    node: &Node,
    found: &[FoundData],
    created: &mut BTreeSet<shoal_model::VolumeId>,
) -> Vec<StoreAction> {
    let mut strays: Vec<_> =
        found.iter().filter(|found| !is_on_record(state, node.id, found)).cloned().collect();
    // Sort data that is in use first, and then by newest epoch.
    strays.sort_by_key(|found| (found.is_retained, Reverse(found.marker.map(|(_, epoch)| epoch))));
    strays.truncate(STRAYS_MAX);
    let mut actions = Vec::new();
    let mut names = BTreeSet::new();
    for found in strays.iter().filter(|found| node.data.owes_report && !found.is_retained) {
        let Some((id, epoch)) = found.marker.filter(|(id, _)| state.volume(*id).is_none()) else {
            continue;
        };
        let is_taken =
            state.volume_by_name(node.id, &found.name).or(state.name_rival(node.id, &found.name));
        if is_taken.is_none() && names.insert(&found.name) && created.insert(id) {
            let mut volume = Volume {
                epoch,
                materialized: true,
                ..Volume::new(id, found.name.clone(), node.id)
            };
            volume.status.doubt = Some(Doubt::Unknown);
            actions.push(StoreAction::Create(Object::Volume(Box::new(volume))));
        }
    }
    let data = NodeData { owes_report: false, strays };
    if data != node.data {
        actions.push(StoreAction::Update(Object::Node(Box::new(Node { data, ..node.clone() }))));
    }
    actions
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::store::command::{Command, Outcome};
    use shoal_model::{Timestamp, VolumeId, testing};

    const VOLUME: VolumeId = VolumeId::from_bits(7);
    const HOLDER: NodeId = NodeId::from_bits(1);
    const OTHER: NodeId = NodeId::from_bits(2);

    /// Builds a state in which the volume's record has epoch 2 on the primary node. `disks` lists
    /// the volume names and epochs that each node has reported.
    fn state_with(doubt: Option<Doubt>, disks: [&[(&str, u64)]; 2]) -> State {
        let mut volume = Volume { epoch: 2, ..Volume::new(VOLUME, "db".to_owned(), HOLDER) };
        volume.status.doubt = doubt;
        let mut actions = vec![StoreAction::Create(Object::Volume(Box::new(volume)))];
        for (id, disk) in [HOLDER, OTHER].into_iter().zip(disks) {
            let mut node = testing::ready_node(id);
            node.data.strays =
                disk.iter().map(|(name, epoch)| found(name, VOLUME, *epoch)).collect();
            actions.insert(0, StoreAction::Create(Object::Node(Box::new(node))));
        }
        let mut state = State::new();
        apply(&mut state, actions);
        state
    }

    fn found(name: &str, id: VolumeId, epoch: u64) -> FoundData {
        FoundData {
            name: name.to_owned(),
            marker: Some((id, epoch)),
            is_retained: name.contains(".aside"),
        }
    }

    fn apply(state: &mut State, actions: Vec<StoreAction>) {
        let command = Command { time: Timestamp(0), author: None, actions };
        let (outcome, _) = state.apply(state.version().0 + 1, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    fn confirmed(disks: [&[(&str, u64)]; 2]) -> Option<u64> {
        let state = state_with(Some(Doubt::Recovered), disks);
        confirmed_epoch(&state, state.volume(VOLUME).unwrap())
    }

    #[test]
    fn a_recovered_record_counts_again_only_if_its_holder_has_the_newest_data_in_place() {
        assert_eq!(confirmed([&[("db", 2)], &[("db.aside-1", 1)]]), Some(2));
        assert_eq!(confirmed([&[("db", 4), ("db.aside-2", 2)], &[("db.aside-3", 3)]]), Some(4));
        assert_eq!(confirmed([&[("db", 2)], &[("db", 3)]]), None);
        assert_eq!(confirmed([&[("db", 2)], &[("db", 2)]]), None);
        assert_eq!(confirmed([&[("db", 3)], &[("db", 3)]]), None);
        assert_eq!(confirmed([&[("db.aside-2", 2)], &[]]), None);
        assert_eq!(confirmed([&[("db", 3)], &[("db.aside-4", 4)]]), None);
    }

    #[test]
    fn a_claim_without_a_recovery_warns_and_holds_nothing_up() {
        let state = state_with(None, [&[("db", 2)], &[("db", 99)]]);
        let volume = state.volume(VOLUME).unwrap();
        assert!(warning(&state, volume).unwrap().is_conflict);
        assert!(!volume.is_closed());
        assert_eq!(
            [HOLDER, OTHER].map(|id| standstill(&state, id)),
            [Standstill::default(), Standstill::default()]
        );
        assert_eq!(next_epoch(&state, volume), Some(100));
    }

    #[test]
    fn only_the_first_report_after_a_recovery_brings_a_record_back() {
        for owes_report in [false, true] {
            let mut state = state_with(None, [&[], &[]]);
            let mut node = Node::clone(state.node(OTHER).unwrap());
            node.data.owes_report = owes_report;
            let disk =
                [found("new", VolumeId::from_bits(8), 1), found("new", VolumeId::from_bits(9), 1)];
            let actions = take_report(&state, &node, &disk, &mut BTreeSet::new());
            apply(&mut state, actions);
            let made = state.volume_by_name(OTHER, "new").map(|volume| volume.status.doubt);
            assert_eq!(made, owes_report.then_some(Some(Doubt::Unknown)));
            assert_eq!(standstill(&state, OTHER).volumes.len(), usize::from(owes_report));
        }
    }
}
