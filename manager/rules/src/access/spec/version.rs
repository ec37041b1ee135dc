//! Checks all the items that one version of a stack declares.

use super::check::Check;
use shoal_model::stack::{Content, Dependency, Item, StackService};

impl Check<'_> {
    /// Checks all items of a version, regardless of their order.
    pub(crate) fn items<'i>(&mut self, items: impl Iterator<Item = &'i Item>) {
        let mut items: Vec<_> = items.collect();
        items.sort_by_key(|item| item.service().is_some());
        for Item { place, content } in items {
            self.place = if place.is_empty() { String::new() } else { format!("{place:.200}: ") };
            match content {
                Content::Network(network) => self.stack_network(network),
                Content::Secret(secret) => self.stack_secret(secret),
                Content::Service(service) => {
                    let StackService { spec, dependencies, keeps_replicas: _, is_built: _ } =
                        &**service;
                    // The commit refuses a dependency that is not a service of the same version.
                    let (None
                    | Some(Dependency { service: _, condition: _, required: _, restart: _ })) =
                        dependencies.first();
                    self.service(spec);
                }
                // The leader only stores these texts. Listing a service as disabled only stops it
                // from being pruned.
                Content::File(_)
                | Content::Template(_)
                | Content::Fillings(_)
                | Content::BuildLog(_)
                | Content::Disabled(_) => {}
            }
        }
        self.place.clear();
    }
}
