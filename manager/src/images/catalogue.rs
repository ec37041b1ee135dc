//! The images that the nodes have announced.

use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{HeldImage, PLATFORMS_PER_IMAGE_MAX};
use shoal_model::{NodeId, NodeRole};
use shoal_rules::data::volumes::{restore_test, standby_images};
use shoal_store::{State, role_now};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Catalogue {
    /// Each node's images, with the ticket of the stream that reported the list.
    lists: BTreeMap<NodeId, (u128, Vec<Arc<HeldImage>>)>,
    /// For each digest, the nodes that have the image, with one entry per platform.
    holders: BTreeMap<Digest, BTreeMap<NodeId, Vec<Arc<HeldImage>>>>,
}

impl Catalogue {
    /// Replaces the list of a node.
    pub(super) fn put(&mut self, node: NodeId, ticket: u128, list: Vec<HeldImage>) {
        self.remove(node);
        let list: Vec<_> = list.into_iter().map(Arc::new).collect();
        for held in list.iter().flat_map(each_platform) {
            for digest in held.digests() {
                let known =
                    self.holders.entry(digest.clone()).or_default().entry(node).or_default();
                known.retain(|other| other.pin.platform != held.pin.platform);
                // Bound the list, so that a node that reports false platforms can't make it grow.
                known.truncate(PLATFORMS_PER_IMAGE_MAX - 1);
                known.push(Arc::clone(&held));
            }
        }
        self.lists.insert(node, (ticket, list));
    }

    /// Forgets the list of a node, unless a newer stream has replaced it.
    pub(super) fn forget(&mut self, node: NodeId, ticket: u128) {
        if self.lists.get(&node).is_some_and(|(known, _)| *known == ticket) {
            self.remove(node);
        }
    }

    fn remove(&mut self, node: NodeId) {
        let (_, list) = self.lists.remove(&node).unwrap_or_default();
        let list: Vec<_> = list.iter().flat_map(each_platform).collect();
        for digest in list.iter().flat_map(|held| held.digests()) {
            if let Some(holders) = self.holders.get_mut(digest) {
                holders.remove(&node);
                if holders.is_empty() {
                    self.holders.remove(digest);
                }
            }
        }
    }

    pub(super) fn knows(&self, node: NodeId) -> bool {
        self.lists.contains_key(&node)
    }

    pub(super) fn list(&self, node: NodeId) -> &[Arc<HeldImage>] {
        self.lists.get(&node).map_or(&[], |(_, list)| list)
    }

    /// Whether no node has the image, and its repository holds images that the cluster builds
    /// itself.
    pub(super) fn is_lost(&self, image: &Reference) -> bool {
        if image.digest().is_none_or(|digest| self.holders.contains_key(digest)) {
            return false;
        }
        let is_related =
            |name: &Reference| name.path() == image.path() && name.registry() == image.registry();
        let all = self.lists.values().flat_map(|(_, list)| list);
        let related = all.filter(|held| held.names.iter().any(|(name, _)| is_related(name)));
        image.registry() == shoal_model::image::stack_images::REGISTRY
            || related.map(|held| held.home_made).min() == Some(true)
    }

    /// Returns the nodes that have the image, in the order of their ids. A node comes once for each
    /// platform of an index.
    pub(super) fn holders(&self, image: &Digest) -> impl Iterator<Item = (NodeId, &HeldImage)> {
        let nodes = self.holders.get(image).into_iter().flatten();
        nodes.flat_map(|(node, all)| all.iter().map(move |held| (*node, &**held)))
    }
}

/// Returns the image, and an entry for each other platform that it contains.
fn each_platform(held: &Arc<HeldImage>) -> Vec<Arc<HeldImage>> {
    let mut all = vec![Arc::clone(held)];
    let Some(index) = &held.index else { return all };
    for pin in index.manifests.iter().filter(|pin| pin.platform != held.pin.platform) {
        all.push(Arc::new(HeldImage {
            pin: pin.clone(),
            aliases: vec![index.digest.clone()],
            names: held.names.clone(),
            home_made: held.home_made,
            borrowed: held.borrowed,
            named_at: Vec::new(),
            essence: None,
            index: None,
        }));
    }
    all
}

pub(super) fn is_manager(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| role_now(node) == NodeRole::Manager)
}

/// Whether the node is a manager or a builder.
pub(super) fn is_trusted(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.is_builder())
}

/// Returns the node's architecture, or an empty text if the node has not described itself.
pub(super) fn architecture(state: &State, node: NodeId) -> &str {
    let description = state.node(node).and_then(|node| node.description.as_ref());
    description.map_or("", |description| &description.architecture)
}

/// The images of the node's tasks that have not ended, of its restore tests and of its standby
/// copies.
pub(super) fn task_images(state: &State, node: NodeId) -> impl Iterator<Item = Reference> {
    let tasks = state.tasks_by_node(node).filter(|task| !task.status.state.is_terminal());
    let tasks = tasks.map(|task| &**task).chain(restore_test::tasks_on(state, node));
    let images = tasks.flat_map(|task| task.spec.container.images());
    let copied = standby_images::copied_to(state, node).into_iter();
    let images = images.chain(copied.flat_map(|volume| &volume.status.images));
    images.filter_map(|image| Reference::parse(image).ok())
}
