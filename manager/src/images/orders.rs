//! Decides which image copies the cluster can delete, and which are missing. Pure.

use super::catalogue::{Catalogue, architecture, is_manager, task_images};
use super::downloads::Downloads;
use super::{leftovers, names};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    CopyProgress, HeldImage, ImageDirectives, Need, Provenance, SecondCopy,
};
use shoal_model::storage::uploaded_mount::ANY_ARCHITECTURE;
use shoal_model::{NodeId, NodeState, Service, Volume};
use shoal_rules::data::volumes::standby_images;
use shoal_store::State;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// How many copies of a service's image are kept, so that losing a node loses no image.
const COPIES_MIN: usize = 2;

pub(super) fn orders(
    state: &State,
    catalogue: &Catalogue,
    downloads: &Downloads,
    node: NodeId,
) -> ImageDirectives {
    let borrowed: Vec<_> = catalogue.list(node).iter().filter(|held| held.borrowed).collect();
    let manages = is_manager(state, node);
    let spares = Vec::from_iter(bare_spares(state, catalogue, node));
    let mut orders = ImageDirectives { spares, ..ImageDirectives::default() };
    if borrowed.is_empty() && !manages {
        return orders;
    }
    let running: BTreeSet<_> =
        task_images(state, node).filter_map(|reference| reference.digest().cloned()).collect();
    // Computed lazily, because it reads every service, and is needed only for the last copy of an
    // image.
    let releases = LazyCell::new(|| Releases::of(state));
    for held in
        borrowed.into_iter().filter(|held| !held.digests().any(|digest| running.contains(digest)))
    {
        let needed =
            held.digests().filter_map(|digest| Some((need_of(state, digest)?.0, digest))).max();
        let (need, digest) = needed.unwrap_or((Need::Nothing, &held.pin.digest));
        let is_kept = keepers(state, catalogue, (digest, held), need).contains(&node);
        if !is_kept || (need == Need::Nothing && releases.is_outdated(held)) {
            orders.idle.push((held.pin.digest.clone(), need));
        }
    }
    let machine = architecture(state, node);
    let pinned: BTreeSet<_> = if manages { state.pinned_digests().collect() } else { [].into() };
    for digest in pinned {
        let is_for_all = only_holder(catalogue, digest, ANY_ARCHITECTURE).is_some();
        let machine = if is_for_all { ANY_ARCHITECTURE } else { machine };
        let holder = only_holder(catalogue, digest, machine);
        let holder = holder.filter(|_| !downloads.is_moving(digest, machine));
        if holder.and_then(|holder| spare_keeper(state, catalogue, holder, machine)) == Some(node)
            && let Some((Need::Present, name)) = need_of(state, digest)
        {
            orders.spares.push(name);
        }
    }
    orders
}

/// The images of the services, and of all versions that a rollback can bring back.
struct Releases<'a> {
    /// The repositories of the images that services have now.
    repositories: BTreeSet<String>,
    /// The hexadecimal parts of the digests of all images that services have, or could get back by
    /// a rollback.
    digests: BTreeSet<&'a str>,
}

impl<'a> Releases<'a> {
    fn of(state: &'a State) -> Self {
        let present = state.services().flat_map(|service| service.spec.task.container.images());
        let present = present.filter_map(|image| Reference::parse(image).ok());
        let known = leftovers::specs(state).flat_map(|spec| spec.task.container.images());
        Self {
            repositories: present.map(|name| name.repository()).collect(),
            digests: known.filter_map(|image| image.rsplit(':').next()).collect(),
        }
    }

    /// Whether a service runs another image of the same name, and no rollback leads back to this
    /// one. Such an image needs no last copy. Otherwise a team that prunes its builder would leave
    /// one image on some node with every release.
    fn is_outdated(&self, held: &HeldImage) -> bool {
        held.names.iter().any(|(name, _)| self.repositories.contains(&name.repository()))
            && !held.digests().any(|digest| self.digests.contains(digest.hex()))
    }
}

/// Returns the image names without a digest for which this node should get the image and its tag.
/// They belong to tasks whose volumes have standby copies: without the image, a failover would lose
/// the last writes and still not restore the service. A standby gets these images too, so that its
/// tag does not become outdated.
fn bare_spares(state: &State, catalogue: &Catalogue, node: NodeId) -> BTreeSet<Reference> {
    let volumes = if is_manager(state, node) {
        state.volumes().map(|volume| &**volume).collect()
    } else {
        standby_images::copied_to(state, node)
    };
    let copied = volumes.into_iter().filter(|volume| volume.policy.copies.is_some());
    let tasks = copied.flat_map(|volume| {
        let claimants = state.volume_claimants(volume).into_iter();
        claimants.map(move |(_, task)| (volume, task))
    });
    let mut spares = BTreeSet::new();
    for (volume, task) in tasks {
        let names = task.spec.container.images().filter_map(|image| Reference::parse(image).ok());
        let bare = names.filter(|name| name.digest().is_none());
        spares.extend(bare.filter(|name| is_to_keep(state, catalogue, (volume, name), node)));
    }
    spares
}

/// Whether `node` should fetch the image `name`: the image was built on the volume's primary node,
/// `node` keeps its spare copy or is a standby, and `node` doesn't have it yet.
fn is_to_keep(
    state: &State,
    catalogue: &Catalogue,
    (volume, name): (&Volume, &Reference),
    node: NodeId,
) -> bool {
    let holder = volume.node_id;
    let is_standby = !volume.status.images.is_empty() && volume.whole_copy_on(node).is_some();
    let tagged = |node| {
        catalogue.list(node).iter().find_map(|held| {
            let (_, provenance) = held.names.iter().find(|(tag, _)| tag == name)?;
            Some((&held.pin, *provenance))
        })
    };
    let Some((pin, Provenance::Made)) = tagged(holder) else { return false };
    // Only an outdated copy loses its tag. An image that a user has built or pulled on the node
    // keeps the tag.
    let lacks_it =
        tagged(node).is_none_or(|(own, how)| how == Provenance::Copied && own.digest != pin.digest);
    lacks_it
        && (is_standby
            || spare_keeper(state, catalogue, holder, &pin.platform.architecture) == Some(node))
        && names::resolve(state, catalogue, node, name)
            .is_some_and(|found| matches!(&*found.claims, [(_, only)] if only == pin))
}

/// Returns the replication state of the service's first image that exists on only one node and in
/// no registry.
pub(super) fn second_copy(
    state: &State,
    catalogue: &Catalogue,
    downloads: &Downloads,
    service: &Service,
) -> SecondCopy {
    let images = service.spec.task.container.images();
    let mut images = images.filter_map(|image| Reference::parse(image).ok());
    let missing = images.find_map(|image| {
        let (holder, progress) = missing_copy(state, catalogue, downloads, image.digest()?)?;
        Some(SecondCopy::Missing { image, holder: state.node_name(holder), progress })
    });
    missing.unwrap_or(SecondCopy::Done)
}

/// Returns the only node that has one of the image's platforms, and the progress of its second
/// copy. A platform that can't get a second copy is ignored if the tasks can move to another
/// platform.
fn missing_copy(
    state: &State,
    catalogue: &Catalogue,
    downloads: &Downloads,
    digest: &Digest,
) -> Option<(NodeId, CopyProgress)> {
    let managers = state.nodes().filter(|node| is_manager(state, node.id)).count();
    let mut stranded = None;
    let mut has_safe_platform = false;
    for (holder, held) in catalogue.holders(digest).filter(|(_, held)| held.home_made) {
        let machine = held.pin.platform.architecture.as_str();
        // No task can move while the only manager is lost, so its image needs no other copy.
        let is_enough = managers == 1 && is_manager(state, holder);
        if is_enough || only_holder(catalogue, digest, machine).is_none() {
            has_safe_platform = true;
        } else if downloads.is_moving(digest, machine) {
            return Some((holder, CopyProgress::Transferring));
        } else if spare_keeper(state, catalogue, holder, machine).is_some() {
            return Some((holder, CopyProgress::Ordered));
        } else {
            stranded = Some((holder, CopyProgress::Impossible));
        }
    }
    stranded.filter(|_| !has_safe_platform)
}

/// Returns the node that has the image for this architecture, if exactly one node has it.
fn only_holder(catalogue: &Catalogue, digest: &Digest, machine: &str) -> Option<NodeId> {
    let holders = catalogue.holders(digest);
    let mut holders = holders.filter(|(_, held)| held.pin.platform.architecture == machine);
    holders.next().filter(|_| holders.next().is_none()).map(|(id, _)| id)
}

/// The node that is to get a second copy. Only managers are trusted with images that they do not
/// run.
fn spare_keeper(
    state: &State,
    catalogue: &Catalogue,
    holder: NodeId,
    machine: &str,
) -> Option<NodeId> {
    let up = state.nodes().filter(|node| node.status.state != NodeState::Down);
    up.map(|node| node.id).find(|id| {
        *id != holder
            && is_manager(state, *id)
            && catalogue.knows(*id)
            && [ANY_ARCHITECTURE, architecture(state, *id)].contains(&machine)
    })
}

/// Returns the strongest need that any service has for the image, and one of the names by which
/// services refer to it.
fn need_of(state: &State, digest: &Digest) -> Option<(Need, Reference)> {
    state.images_pinned_to(digest).map(|image| (image.need, image.name)).max()
}

/// Returns the nodes that must not remove their copy. The result is the same whichever node asks,
/// so that two nodes never each rely on the other's copy.
fn keepers(
    state: &State,
    catalogue: &Catalogue,
    (digest, held): (&Digest, &HeldImage),
    need: Need,
) -> Vec<NodeId> {
    let count = match need {
        Need::Nothing => usize::from(held.home_made),
        Need::Previous | Need::Present => COPIES_MIN,
    };
    let holders = catalogue.holders(digest).filter(|(_, it)| it.pin.platform == held.pin.platform);
    // For an image that a service needs, prefer a manager's copy to one that a worker only claims
    // to have.
    let doubted = |id| need != Need::Nothing && !is_manager(state, id);
    let mut holders: Vec<_> = holders.map(|(id, it)| (doubted(id), it.borrowed, id)).collect();
    holders.sort_unstable();
    holders.into_iter().take(count).map(|(.., id)| id).collect()
}
