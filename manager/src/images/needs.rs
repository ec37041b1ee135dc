//! The images that a local prune on a node must keep. Pure.

use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{HeldImage, Needs};
use shoal_model::{NodeId, ServiceId};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns which of the images `held` on `node` any service needs. The node learns nothing about
/// other images.
pub(super) fn needs<'a>(
    state: &State,
    node: NodeId,
    held: impl Iterator<Item = &'a HeldImage> + Clone,
) -> Needs {
    let digests: BTreeSet<_> = held.clone().flat_map(HeldImage::digests).collect();
    let names: BTreeSet<_> = held.flat_map(|image| &image.names).map(|(name, _)| name).collect();
    let is_held = |image: &Reference| {
        image.digest().map_or(names.contains(image), |digest| digests.contains(digest))
    };
    let mut needs = Needs::default();
    let pinned = digests.iter().flat_map(|digest| state.images_pinned_to(digest));
    let tagged = names.iter().filter(|name| name.digest().is_none());
    for image in pinned.chain(tagged.filter_map(|name| state.image_named(name))) {
        let service = state.service(image.service_id);
        needs.images.extend(service.map(|service| (image.name, service.spec.name.clone())));
    }
    let globals = state.services_global().flat_map(|service| service.specs());
    let mut of_globals: BTreeSet<_> = globals.flat_map(|spec| spec.task.named_volumes()).collect();
    // An image that was built for a service must last until the service's turn in the deployment
    // comes.
    let deploying = state.stacks().filter(|stack| stack.current.state.is_running());
    let parts = deploying.flat_map(|stack| state.parts_of(stack.current.deployment_id));
    for spec in parts.filter_map(|part| Some(&part.item.service()?.spec)) {
        let images = spec.task.container.images().filter_map(|image| Reference::parse(image).ok());
        needs.images.extend(images.filter(is_held).map(|image| (image, spec.name.clone())));
    }
    let is_live = |id: ServiceId| state.service(id).is_some_and(|service| !service.pending_delete);
    // If a volume's name has placeholders, only the task has the expanded name.
    let tasks = state.tasks_by_node(node).filter(|task| task.slot == 0 && is_live(task.service_id));
    of_globals.extend(tasks.flat_map(|task| task.spec.named_volumes()));
    let volumes = state.volumes_by_node(node).filter(|volume| {
        of_globals.contains(volume.name.as_str())
            || volume.status.operation.is_some()
            // A volume that was adopted, moved or restored may be a project's data directory. It
            // has the label that says so only once a task has mounted it on this node.
            || volume.status.last_operation.is_some()
            || volume.bound_slots.iter().any(|slot| is_live(slot.service_id))
    });
    needs.volumes = volumes.map(|volume| volume.name.clone()).collect();
    needs
}
