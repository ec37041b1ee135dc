//! The images that a standby pulls in advance. Without them, if their only source is the lost
//! primary node or an unreachable registry, a failover would lose the last writes and still not
//! bring the service back.

use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::{NodeId, Volume};
use shoal_store::State;
use std::collections::BTreeSet;

/// Maximum number of images that are pulled for one volume.
const IMAGES_MAX: usize = 64;

/// Returns the images that the volume's tasks run or mount. Jobs are excluded, since they never
/// delay a failover.
pub fn needed(state: &State, volume: &Volume) -> Vec<String> {
    if volume.policy.copies.is_none() || state.feature_level() < level::V0_3 {
        return Vec::new();
    }
    let tasks = state.volume_claimants(volume).into_iter().filter(|(_, task)| !task.of_job);
    let images = tasks.flat_map(|(_, task)| task.spec.container.images());
    BTreeSet::from_iter(images).into_iter().take(IMAGES_MAX).cloned().collect()
}

/// The volumes of which the node is a standby.
pub fn copied_to(state: &State, node_id: NodeId) -> Vec<&Volume> {
    let volumes = state.volumes_concerning(node_id).map(|volume| &**volume);
    volumes
        .filter(|volume| volume.status.copies.iter().any(|copy| copy.node_id == node_id))
        .collect()
}

/// The images that a standby of the volume still lacks.
pub(super) fn missing(volume: &Volume, node_id: NodeId) -> impl Iterator<Item = &String> {
    let copy = volume.status.copies.iter().find(|copy| copy.node_id == node_id);
    volume
        .status
        .images
        .iter()
        .filter(move |image| copy.is_some_and(|copy| !copy.images.contains(image)))
}

/// Returns the credentials for the missing images. A service's credentials apply only to the
/// registry of its own image.
pub(super) fn registry_auths(
    state: &State,
    volume: &Volume,
    node_id: NodeId,
) -> Vec<(String, Redacted<String>)> {
    let with_auth = |image: &String| {
        state.volume_claimants(volume).into_iter().find_map(|(service, task)| {
            let fits = task.spec.container.images().any(|used| used == image);
            Some((image.clone(), service.login_for(image).filter(|_| fits)?))
        })
    };
    missing(volume, node_id).filter_map(with_auth).collect()
}
