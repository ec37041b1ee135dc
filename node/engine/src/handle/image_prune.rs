//! Removes the images that nothing uses.

use crate::error::{ErrorKind, Result};
use crate::event::EventType;
use crate::handle::EngineHandle;
use crate::images::image_error;
use crate::requests::ListFilter;
use shoal_image::{Image, Reference, Removal, Removed};
use shoal_model::messages::images::Needs;
use std::collections::BTreeMap;

impl EngineHandle {
    /// Removes the unused images that `select` accepts. Returns what was removed, and the number of
    /// bytes freed.
    ///
    /// An image that is in use keeps the names that its containers were created with, and always
    /// keeps at least one name. An image listed in `needs` keeps all of its names.
    ///
    /// # Errors
    /// Fails if an image's files can't be removed, or if the engine is stopping.
    pub async fn prune_images(
        &self,
        select: &(dyn Fn(&Image) -> bool + Sync),
        needs: Needs,
    ) -> Result<(Vec<Removed>, u64)> {
        let containers = self.list(ListFilter { all: true, ..ListFilter::default() }).await?;
        let used: Vec<_> = containers
            .iter()
            .filter_map(|info| Some(Reference::parse(&info.config.image).ok()?.familiar()))
            .collect();
        let images = self.image_list();
        let how = Removal { needed: needs.images, ..Removal::default() };
        let needed = self.image_store().ids_of(how.needed.keys());
        let mut steps = Vec::new();
        for image in &images {
            if needed.contains(&image.id) || !select(image) {
                continue;
            }
            let id = image.id.to_string();
            let in_use = containers.iter().any(|info| info.image_id == id);
            for name in removable_names(image, in_use, &used) {
                match self.image_remove(&name, how.clone()).await {
                    Err(err) if matches!(err.kind(), ErrorKind::Conflict | ErrorKind::NotFound) => {
                    }
                    removed => steps.extend(removed?),
                }
            }
        }
        let retired = self.image_store().remove_retired().await;
        steps.extend(retired.map_err(|err| image_error(ErrorKind::Internal)(&err))?);
        let freed = freed_bytes(&images, &steps);
        self.emit_prune_event(EventType::Image, freed).await;
        Ok((steps, freed))
    }
}

/// Returns the names of an image that may be removed. `used` contains the names that containers
/// were created with. An image without any name is identified by its id.
fn removable_names(image: &Image, in_use: bool, used: &[String]) -> Vec<String> {
    if image.repo_tags.is_empty() && image.repo_digests.is_empty() {
        return vec![image.id.to_string()];
    }
    let tags = image.repo_tags.iter().filter(|name| !(in_use && used.contains(name)));
    let digests = image.repo_digests.iter().filter(|_| !in_use);
    tags.chain(digests).cloned().collect()
}

fn freed_bytes(images: &[Image], steps: &[Removed]) -> u64 {
    let layers = images.iter().flat_map(|image| image.layers.iter());
    let sizes: BTreeMap<_, _> =
        layers.map(|layer| (&layer.chain_id, layer.unpacked_bytes)).collect();
    let freed = steps.iter().filter_map(|step| match step {
        Removed::Deleted(id) => sizes.get(id),
        Removed::Untagged(_) => None,
    });
    freed.sum()
}
