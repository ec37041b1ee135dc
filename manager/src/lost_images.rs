//! Lets the control API ask the image tracker which releases can't be restored.

use shoal_model::image::reference::Reference;
use shoal_store::State;
use std::sync::{Arc, OnceLock};

type Lookup = Box<dyn Fn(&State, &Reference) -> bool + Send + Sync>;

/// The images that neither a node nor a registry has. Clones share one tracker.
#[derive(Clone, Default)]
pub struct LostImages(Arc<OnceLock<Lookup>>);

impl LostImages {
    /// Sets the function that looks up images. Only the first call has an effect.
    pub(crate) fn answer_with(&self, lookup: Lookup) {
        self.0.get_or_init(|| lookup);
    }

    /// Whether the image is lost. If the leader knows too little about an image, it doesn't count
    /// as lost.
    pub(crate) fn has(&self, state: &State, image: &Reference) -> bool {
        self.0.get().is_some_and(|is_lost| is_lost(state, image))
    }
}
