//! Tracks the nodes that are downloading an image: their permissions, their sources, and which of
//! them pull from the registry. Pure.

use super::catalogue::{Catalogue, architecture, is_manager, is_trusted, task_images};
use shoal_model::NodeId;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    DownloadPlan, DownloadState, ImagePeer, RegistryUse, STARVED_AFTER_MS, scatter,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::storage::uploaded_mount::ANY_ARCHITECTURE;
use shoal_store::State;
use std::collections::BTreeMap;

/// A node that has sent no request for this long no longer counts as downloading the image.
const MEMBER_SILENCE_MAX_MS: u64 = 3_000;
const RELEASE_MS: u64 = 60_000;
/// Maximum number of origins in one download plan.
const ORIGINS_MAX: usize = 3;
const RELAYS_MAX: usize = 8;
/// Maximum number of nodes that are asked for a build step.
const BUILDERS_MAX: usize = 32;
/// Maximum number of images that one node may be downloading at a time.
const WANTS_PER_NODE_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Downloads {
    /// The downloads by image and architecture, because an index stands for different blobs on each
    /// architecture.
    downloads: BTreeMap<(Digest, String), Download>,
    /// For each released image, the time in milliseconds until which any node may get it.
    released: BTreeMap<Digest, u64>,
}

#[derive(Default)]
struct Download {
    members: BTreeMap<NodeId, Member>,
    /// When a node was last told to pull from the registry.
    appointed_ms: Option<u64>,
}

struct Member {
    reported_ms: u64,
    fetches: bool,
}

impl Downloads {
    /// Whether the node may download the image. A worker may download the images of its own tasks.
    /// `tags` are the image's tags, which are matched against tasks that specify no digest.
    pub(super) fn permits(
        &self,
        state: &State,
        node: NodeId,
        image: &Digest,
        tags: &[Reference],
        now_ms: u64,
    ) -> bool {
        let released = self.released.get(image).is_some_and(|until| now_ms < *until);
        let is_it =
            |used: Reference| used.digest().map_or(tags.contains(&used), |digest| digest == image);
        state.node(node).is_some()
            && (released || is_manager(state, node) || task_images(state, node).any(is_it))
    }

    pub(super) fn release(&mut self, image: Digest, now_ms: u64) {
        self.released.insert(image, now_ms + RELEASE_MS);
    }

    pub(super) fn is_moving(&self, image: &Digest, architecture: &str) -> bool {
        if architecture == ANY_ARCHITECTURE {
            return self.downloads.keys().any(|(moving, _)| moving == image);
        }
        self.downloads.contains_key(&(image.clone(), architecture.to_owned()))
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.released.retain(|_, until| now_ms < *until);
        self.downloads.retain(|_, download| {
            download.expire(now_ms);
            !download.members.is_empty()
        });
    }

    /// Returns the node's download plan. A node pulls from the registry if no origin is left for
    /// it. Origins that stall or send false data are not detected here. Instead, nodes that make no
    /// progress are also sent to the registry, one at a time.
    pub(super) fn guide(
        &mut self,
        (state, catalogue): (&State, &Catalogue),
        node: NodeId,
        want: &DownloadState,
        settled: bool,
        now_ms: u64,
    ) -> Result<DownloadPlan, RpcError> {
        let machine = architecture(state, node);
        let key = (want.image.clone(), machine.to_owned());
        let wants = self.downloads.values().filter(|download| download.members.contains_key(&node));
        if !self.downloads.contains_key(&key) && wants.count() >= WANTS_PER_NODE_MAX {
            let reason = format!("the node is already downloading {WANTS_PER_NODE_MAX} images");
            return Err(RpcError::new(ErrorCode::ResourceExhausted, reason));
        }
        // A task without a digest gets the image only from nodes that know it by the same tag.
        let by_digest = self.permits(state, node, &want.image, &[], now_ms);
        let download = self.downloads.entry(key).or_default();
        download.expire(now_ms);
        let holders = catalogue.holders(&want.image);
        // A manifest digest identifies the same blobs on every architecture, so all nodes that have
        // it are valid sources. The receiving node itself refuses to run an image for another
        // platform, and says why.
        let holders = holders.filter(|(_, held)| {
            held.pin.digest == want.image || held.pin.platform.architecture == machine
        });
        let holders =
            holders.filter(|(_, held)| by_digest || held.names.iter().any(|it| it.0 == want.name));
        let mut others: BTreeMap<_, _> =
            download.members.iter().map(|(id, it)| (*id, it.fetches)).collect();
        others.extend(holders.map(|(id, _)| (id, true)));
        others.remove(&node);
        for dropped in &want.dropped {
            others.remove(dropped);
        }
        let mut sources = choose(state, node, &others, true);
        let is_due = download.appointed_ms.is_none_or(|at| now_ms >= at + STARVED_AFTER_MS);
        let was_appointed = download.members.get(&node).is_some_and(|member| member.fetches);
        let fetch = match want.registry {
            RegistryUse::Unable => false,
            RegistryUse::Fetching => true,
            RegistryUse::Able => {
                was_appointed || (sources.is_empty() && settled) || (want.starved && is_due)
            }
        };
        if fetch && !was_appointed {
            download.appointed_ms = Some(now_ms);
        }
        download.members.insert(node, Member { reported_ms: now_ms, fetches: fetch });
        sources.extend(choose(state, node, &others, false));
        Ok(DownloadPlan {
            sources,
            fetch,
            settled,
            home_made: is_home_made(state, catalogue, want),
        })
    }
}

/// Whether the image was built in the cluster, not pulled from a registry. A plain worker's report
/// is ignored if a manager or a builder has the image. Otherwise the worker could make a manager
/// record its copy as pulled, which would disqualify the builders' newer images.
fn is_home_made(state: &State, catalogue: &Catalogue, want: &DownloadState) -> bool {
    let holders = || catalogue.holders(&want.image);
    let has_trusted = holders().any(|(id, _)| is_trusted(state, id));
    let mut counted = holders().filter(|(id, _)| is_trusted(state, *id) == has_trusted).peekable();
    counted.peek().is_some() && counted.all(|(_, it)| !it.is_pulled_from(&want.name))
}

impl Download {
    fn expire(&mut self, now_ms: u64) {
        self.members.retain(|_, member| now_ms < member.reported_ms + MEMBER_SILENCE_MAX_MS);
    }
}

/// The nodes that `node` shares build steps with. A step can't be verified, and may hold secrets,
/// so both sides must be trusted.
pub(super) fn builders(state: &State, catalogue: &Catalogue, node: NodeId) -> Vec<ImagePeer> {
    let others =
        state.nodes().map(|other| other.id).filter(|id| *id != node && catalogue.knows(*id));
    let others = others.filter(|id| is_trusted(state, node) && is_trusted(state, *id));
    others.filter_map(|id| source(state, id, true)).take(BUILDERS_MAX).collect()
}

fn source(state: &State, node_id: NodeId, origin: bool) -> Option<ImagePeer> {
    let node = state.node(node_id)?;
    let addr = node.description.as_ref()?.bulk_addr?;
    Some(ImagePeer { node_id, addr, origin, key: Some(node.public_key_digest) })
}

/// Chooses the origins or the relays for `node`. Different nodes prefer different sources, and each
/// node's choice is stable from one download plan to the next.
fn choose(
    state: &State,
    node: NodeId,
    all: &BTreeMap<NodeId, bool>,
    origin: bool,
) -> Vec<ImagePeer> {
    let ids = all.iter().filter(|(_, is_origin)| **is_origin == origin);
    let mut ids: Vec<_> = ids.map(|(id, _)| (scatter((node, id)), *id)).collect();
    ids.sort_unstable();
    let sources = ids.into_iter().filter_map(|(_, id)| source(state, id, origin));
    sources.take(if origin { ORIGINS_MAX } else { RELAYS_MAX }).collect()
}
