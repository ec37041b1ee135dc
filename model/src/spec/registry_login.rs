//! Which image a stored login may be used for.
//!
//! A login is stored in the spec whose image names its registry. It passes to another spec, or to a
//! task, only for an image of that same registry.

use crate::image::reference::Reference;
use crate::primitives::redacted::Redacted;
use crate::spec::ServiceSpec;

/// Returns the registry login for `image`, taken from the first of `specs` whose image is in the
/// same registry.
pub fn for_image<'a>(
    image: &str,
    specs: impl IntoIterator<Item = &'a ServiceSpec>,
) -> Option<Redacted<String>> {
    let mut specs = specs.into_iter();
    specs.find(|spec| share_a_registry(&spec.task.container.image, image))?.registry_auth.clone()
}

/// Whether both images are pulled from the same registry.
pub fn share_a_registry(one: &str, other: &str) -> bool {
    one == other
        || matches!(
            (Reference::parse(one), Reference::parse(other)),
            (Ok(one), Ok(other)) if one.registry() == other.registry()
        )
}

impl ServiceSpec {
    /// If this spec has no registry login, copies the login that one of the `earlier` specs has for
    /// the same registry.
    pub fn inherit_login<'a>(&mut self, earlier: impl IntoIterator<Item = &'a Self>) {
        if self.registry_auth.is_none() {
            self.registry_auth = for_image(&self.task.container.image, earlier);
        }
    }
}
