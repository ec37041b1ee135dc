//! Which copies the cluster can do without, and which it lacks. Pure.

use super::catalogue::{Catalogue, architecture, is_manager, task_images};
use super::swarms::Swarms;
use crate::store::State;
use shoal_model::NodeId;
use shoal_model::digest::Digest;
use shoal_model::images::{Holding, Need, Orders};
use shoal_model::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};

/// Copies that are kept of the image of a service, so that the loss of a node loses no image.
const COPIES_MIN: usize = 2;

pub(super) fn orders(
    state: &State,
    catalogue: &Catalogue,
    swarms: &Swarms,
    node: NodeId,
) -> Orders {
    let borrowed: Vec<_> = catalogue.list(node).iter().filter(|held| held.borrowed).collect();
    let manages = is_manager(state, node);
    if borrowed.is_empty() && !manages {
        return Orders::default();
    }
    let needs = needs(state);
    let running: BTreeSet<_> =
        task_images(state, node).filter_map(|it| it.digest().cloned()).collect();
    let mut orders = Orders::default();
    for held in borrowed.into_iter().filter(|held| !held.digests().any(|it| running.contains(it))) {
        let needed = held.digests().filter_map(|digest| Some((needs.get(digest)?.0, digest))).max();
        let (need, digest) = needed.unwrap_or((Need::Nothing, &held.pin.digest));
        if !keepers(state, catalogue, (digest, held), need).contains(&node) {
            orders.idle.push((held.pin.digest.clone(), need));
        }
    }
    let machine = architecture(state, node);
    for (digest, (need, name)) in needs.into_iter().filter(|_| manages) {
        let holders = catalogue.holders(&digest);
        let holders = holders.filter(|(_, held)| held.pin.platform.architecture == machine);
        let holders: Vec<_> = holders.map(|(id, _)| id).take(COPIES_MIN).collect();
        if need != Need::Present || holders.len() != 1 || swarms.is_moving(&digest, machine) {
            continue;
        }
        // Only managers are trusted with images that they do not run.
        let mut able = state.nodes().map(|other| other.id).filter(|id| {
            is_manager(state, *id) && catalogue.knows(*id) && architecture(state, *id) == machine
        });
        if able.find(|id| !holders.contains(id)) == Some(node) {
            orders.spares.push(name);
        }
    }
    orders
}

/// The pinned images of all services, each with one of its names.
fn needs(state: &State) -> BTreeMap<Digest, (Need, Reference)> {
    let mut needs = BTreeMap::new();
    let previous =
        state.services().filter_map(|it| Some((Need::Previous, it.previous_spec.as_deref()?)));
    for (need, spec) in previous.chain(state.services().map(|it| (Need::Present, &it.spec))) {
        for name in spec.task.container.images().filter_map(|it| Reference::parse(it).ok()) {
            if let Some(digest) = name.digest().cloned() {
                needs.insert(digest, (need, name));
            }
        }
    }
    needs
}

/// The nodes that must not remove their copy. The choice is the same for every asker, so that no two nodes rely on each
/// other.
fn keepers(
    state: &State,
    catalogue: &Catalogue,
    (digest, held): (&Digest, &Holding),
    need: Need,
) -> Vec<NodeId> {
    let count = match need {
        Need::Nothing => usize::from(held.home_made),
        Need::Previous | Need::Present => COPIES_MIN,
    };
    let holders = catalogue.holders(digest).filter(|(_, it)| it.pin.platform == held.pin.platform);
    // A service does not rely on a worker's word where a manager has a copy.
    let doubted = |id| need != Need::Nothing && !is_manager(state, id);
    let mut holders: Vec<_> = holders.map(|(id, it)| (doubted(id), it.borrowed, id)).collect();
    holders.sort_unstable();
    holders.into_iter().take(count).map(|(.., id)| id).collect()
}
