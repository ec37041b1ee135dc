//! What a check needs to know of other stacks. It is gathered once, so that a large deployment walks the store once.

use crate::store::State;
use shoal_model::volume::sharing;
use shoal_model::{NetworkId, Service, is_named_after};
use std::collections::{BTreeMap, BTreeSet};

/// The surroundings of one stack.
#[derive(Default)]
pub(super) struct Neighbours<'a> {
    /// The stacks whose names could be those of this stack's objects, as `shop_eu` is for `shop`.
    longer_stacks: BTreeSet<&'a str>,
    /// The names of the stack's own volumes.
    pub(super) own_volumes: BTreeSet<&'a str>,
    /// The names of the volumes that are another stack's on some node, or have a driver or options there.
    pub(super) closed_volumes: BTreeSet<&'a str>,
    /// The volumes that services outside of the stack mount, if their names have no placeholder.
    pub(super) mounted: BTreeSet<String>,
    /// The text before the placeholder of the others, if it is named after the stack.
    mounted_starts: BTreeSet<String>,
    /// The names in lower case that those services answer to, which the caller can't deploy.
    pub(super) names_in: BTreeMap<NetworkId, BTreeSet<String>>,
    /// The full names of those services, in lower case.
    pub(super) services: BTreeSet<String>,
}

impl<'a> Neighbours<'a> {
    /// `is_foreign` says whether the caller may not change a service.
    pub(super) fn of(state: &'a State, stack: &str, is_foreign: impl Fn(&Service) -> bool) -> Self {
        let mut found = Self::default();
        let of_services = state.services().filter_map(|service| service.stack());
        let of_networks = state.networks().filter_map(|network| network.stack());
        let of_secrets = state.secrets().filter_map(|secret| secret.stack());
        let of_volumes = state.volumes().filter_map(|volume| volume.stack());
        let deployed = state.stacks().map(|deployed| deployed.name.as_str());
        let all =
            of_services.chain(of_networks).chain(of_secrets).chain(of_volumes).chain(deployed);
        found.longer_stacks.extend(all.filter(|other| is_named_after(other, stack)));
        for volume in state.volumes() {
            let is_plain = sharing::is_local_driver(&volume.driver) && volume.options.is_empty();
            let is_own = volume.stack() == Some(stack);
            found.own_volumes.extend(is_own.then_some(volume.name.as_str()));
            found.closed_volumes.extend((!is_own || !is_plain).then_some(volume.name.as_str()));
        }
        for service in state.services().filter(|service| service.stack() != Some(stack)) {
            found.add_mounts(service, stack);
            if is_foreign(service) {
                found.add_names(service);
            }
        }
        found
    }

    /// Whether `name` is one of those that a stack with a longer name gives its objects.
    pub(super) fn is_of_longer_stack(&self, name: &str) -> bool {
        name.match_indices('_').any(|(end, _)| self.longer_stacks.contains(&name[..end]))
    }

    /// Whether a service outside of the stack mounts the volume, or could.
    pub(super) fn is_mounted(&self, name: &str) -> bool {
        self.mounted.contains(name)
            || self.mounted_starts.iter().any(|start| name.starts_with(start))
    }

    /// Whether some volume whose name begins with `start` is not the stack's to use.
    pub(super) fn has_foreign_volume_from(&self, start: &str) -> bool {
        self.is_of_longer_stack(start)
            || self.is_mounted(start)
            || self
                .longer_stacks
                .iter()
                .chain(&self.closed_volumes)
                .any(|name| name.starts_with(start))
            || self.mounted.iter().chain(&self.mounted_starts).any(|name| name.starts_with(start))
    }

    fn add_mounts(&mut self, service: &Service, stack: &str) {
        for name in service.spec.task.named_volumes() {
            let name = with_service_name(name, &service.spec.name);
            match name.split_once("{{") {
                Some((start, _)) if is_named_after(start, stack) => {
                    self.mounted_starts.insert(start.to_owned());
                }
                Some(_) => {}
                None => {
                    self.mounted.insert(name);
                }
            }
        }
    }

    fn add_names(&mut self, service: &Service) {
        self.services.insert(service.spec.name.to_ascii_lowercase());
        let task = &service.spec.task;
        let overlays = task.networks.iter().map(|network| (network.network_id, &network.aliases));
        let local =
            task.local_networks.iter().map(|network| (network.network_id, &network.aliases));
        for (id, aliases) in overlays.chain(local) {
            let names = aliases.iter().chain([&service.spec.name]);
            self.names_in
                .entry(id)
                .or_default()
                .extend(names.map(|name| name.to_ascii_lowercase()));
        }
    }
}

/// A name with the one placeholder filled in that has the same value for all tasks of a service.
pub(super) fn with_service_name(name: &str, service: &str) -> String {
    name.replace("{{.Service.Name}}", service).replace("{{ .Service.Name }}", service)
}
