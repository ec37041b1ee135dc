//! Which image a name stands for, among those that the nodes have. Pure.

use super::catalogue::{Catalogue, is_manager};
use crate::store::State;
use shoal_model::images::{MANAGERS_ONLY_LABEL, Naming, Pin, Provenance, Rank};
use shoal_model::reference::Reference;

/// Maximum number of different contents that a dispute lists.
const CLAIMS_MAX: usize = 5;

/// The claims of the highest rank. A worker's claim never counts for a repository that some node has from a registry.
pub(super) fn resolve(state: &State, catalogue: &Catalogue, name: &Reference) -> Option<Naming> {
    if let Some(digest) = name.digest() {
        let mut holders = catalogue.holders(digest).filter(|(_, held)| !held.is_pulled_from(name));
        let (node, held) = holders.next()?;
        let pin = Pin { digest: digest.clone(), ..held.pin.clone() };
        return Some(Naming { rank: Rank::Copy, claims: vec![(state.node_name(node), pin)] });
    }
    let mut hears_workers =
        !state.nodes().any(|it| it.spec.labels.contains_key(MANAGERS_ONLY_LABEL));
    let mut found = Vec::new();
    for node in state.nodes() {
        for held in catalogue.list(node.id) {
            hears_workers &= !held.is_pulled_from(name);
            let Some((_, provenance)) = held.names.iter().find(|(tag, _)| tag == name) else {
                continue;
            };
            let rank = match (is_manager(state, node.id), provenance) {
                (true, Provenance::Made) => Rank::MadeOnManager,
                (true, Provenance::Pulled) => Rank::PulledOnManager,
                (true, Provenance::Copied) => Rank::Copy,
                (false, Provenance::Made) => Rank::MadeOnWorker,
                (false, Provenance::Pulled | Provenance::Copied) => continue,
            };
            found.push((rank, node.id, &held.pin));
        }
    }
    found.retain(|(rank, ..)| hears_workers || *rank != Rank::MadeOnWorker);
    let rank = found.iter().map(|(rank, ..)| *rank).min()?;
    let mut claims: Vec<(String, Pin)> = Vec::new();
    for (_, node, pin) in found.into_iter().filter(|(other, ..)| *other == rank) {
        if claims.len() < CLAIMS_MAX && claims.iter().all(|(_, known)| known.digest != pin.digest) {
            claims.push((state.node_name(node), pin.clone()));
        }
    }
    Some(Naming { rank, claims })
}
