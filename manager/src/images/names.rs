//! Resolves an image name among the images that the nodes have. Pure.

use super::catalogue::{Catalogue, architecture, is_manager, is_trusted};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    HeldImage, IndexPin, MANAGERS_ONLY_LABEL, NameClaims, Pin, Priority, Provenance,
};
use shoal_model::{NodeId, Timestamp};
use shoal_store::State;
use std::cmp::Reverse;

/// The maximum number of different images that are listed when nodes disagree about a name.
const CLAIMS_MAX: usize = 5;

#[derive(Clone, Copy)]
struct Claim<'a> {
    rank: Priority,
    node: NodeId,
    held: &'a HeldImage,
    at: Timestamp,
    /// Whether the node is a manager or a builder. Other nodes could take over any name by
    /// reporting a false time.
    is_trusted: bool,
}

impl Claim<'_> {
    /// Whether this candidate from a trusted node supersedes `other`.
    fn replaces(&self, other: &Self) -> bool {
        let own = self.held;
        let theirs = other.held;
        if other.is_trusted {
            let platform = &theirs.pin.platform;
            let covers = own.index.as_ref().is_some_and(|index| index.has(platform));
            self.at > other.at && (own.pin.platform == *platform || covers)
        } else {
            self.at >= other.at || (own.essence.is_some() && own.essence == theirs.essence)
        }
    }
}

/// Returns the highest-ranked candidates that no newer one supersedes. Images built on workers
/// compete with those built on managers. A worker's candidate is ignored if some node has pulled
/// that repository from a registry. A builder's candidate is ignored only if a manager or a builder
/// reports such a pull.
pub(super) fn resolve(
    state: &State,
    catalogue: &Catalogue,
    caller: NodeId,
    name: &Reference,
) -> Option<NameClaims> {
    if let Some(digest) = name.digest() {
        return describe(state, catalogue, name, digest);
    }
    let mut hears_workers =
        !state.nodes().any(|node| node.spec.labels.contains_key(MANAGERS_ONLY_LABEL));
    let mut hears_builders = hears_workers;
    let mut found = Vec::new();
    for node in state.nodes() {
        let is_trusted = is_trusted(state, node.id);
        for held in catalogue.list(node.id) {
            if held.is_pulled_from(name) {
                hears_workers = false;
                hears_builders &= !is_trusted;
            }
            let Some(place) = held.names.iter().position(|(tag, _)| tag == name) else {
                continue;
            };
            let manages = is_manager(state, node.id);
            let rank = match (manages, held.names[place].1) {
                (true, Provenance::Made) => Priority::MadeOnManager,
                (true, Provenance::Pulled) => Priority::PulledOnManager,
                (true, Provenance::Copied) => Priority::Copy,
                (false, Provenance::Made) => Priority::MadeOnWorker,
                (false, Provenance::Pulled | Provenance::Copied) => continue,
            };
            let at = held.named_at.get(place).copied().unwrap_or_default();
            found.push(Claim { rank, node: node.id, held, at, is_trusted });
        }
    }
    found.retain(|it| {
        it.rank != Priority::MadeOnWorker
            || if it.is_trusted { hears_builders } else { hears_workers }
    });
    let rank = found.iter().map(|it| it.rank).min()?;
    found.retain(|it| {
        it.rank == rank || (rank == Priority::MadeOnManager && it.rank == Priority::MadeOnWorker)
    });
    let trusted: Vec<_> = found.iter().copied().filter(|it| it.is_trusted).collect();
    found.retain(|it| !trusted.iter().any(|other| other.replaces(it)));
    // A task uses the first candidate. Trust ranks above the platform, so a worker gains nothing by
    // choosing which platform it reports.
    let is_foreign = |it: &Claim<'_>| {
        let others = it.held.index.iter().flat_map(|index| &index.manifests);
        let mut pins = others.chain([&it.held.pin]);
        pins.all(|pin| pin.platform.architecture != architecture(state, caller))
    };
    found.sort_by_key(|it| (!it.is_trusted, is_foreign(it), Reverse(it.at)));
    let mut claims: Vec<(String, Pin)> = Vec::new();
    // A worker that repeats a trusted node's digest must not make that image look newer.
    let mut newest = found.first()?.at;
    for Claim { node, held, at, .. } in &found {
        if claims.len() < CLAIMS_MAX
            && claims.iter().all(|(_, known)| known.digest != held.pin.digest)
        {
            claims.push((state.node_name(*node), held.pin.clone()));
            newest = newest.max(*at);
        }
    }
    let essence = found.first()?.held.essence.clone().filter(|_| claims.len() == 1);
    let index = found.first()?.held.index.clone();
    Some(NameClaims { rank, claims, newest, essence, index })
}

/// Describes the image that the nodes have under a digest. Its platforms determine where tasks may
/// run, so a plain worker's report is used only if no trusted node has the image.
fn describe(
    state: &State,
    catalogue: &Catalogue,
    name: &Reference,
    digest: &Digest,
) -> Option<NameClaims> {
    let holders = || catalogue.holders(digest).filter(|(_, held)| !held.is_pulled_from(name));
    let (node, held) = holders().min_by_key(|(node, _)| !is_trusted(state, *node))?;
    let heard = holders().filter(|(other, _)| *other == node || is_trusted(state, *other));
    let mut manifests: Vec<_> = heard.map(|(_, held)| held.pin.clone()).collect();
    manifests.sort_by_key(|manifest| manifest.platform.to_string());
    manifests.dedup_by(|one, other| one.platform == other.platform);
    let pin = Pin { digest: digest.clone(), ..held.pin.clone() };
    let index = (manifests.len() > 1).then(|| IndexPin {
        digest: digest.clone(),
        media_type: pin.media_type.clone(),
        bytes: pin.bytes,
        manifests,
    });
    let claims = vec![(state.node_name(node), pin)];
    Some(NameClaims {
        rank: Priority::Copy,
        claims,
        newest: Timestamp::default(),
        essence: None,
        index,
    })
}
