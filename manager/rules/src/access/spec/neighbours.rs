//! Information about other stacks that a spec check needs.
//!
//! Each piece of information is computed lazily, from the check's single state. So a large
//! deployment scans the store once, and a change without volumes usually does not scan it at all.

use shoal_model::volume::sharing;
use shoal_model::{NetworkId, Service, TaskSpec, is_named_after};
use shoal_store::State;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Information about the other stacks, as seen from one stack.
pub(super) struct Neighbours<'a> {
    state: &'a State,
    stack: &'a str,
    longer_stacks: OnceCell<BTreeSet<&'a str>>,
    volumes: OnceCell<Volumes<'a>>,
    mounts: OnceCell<Mounts>,
    names: RefCell<BTreeMap<NetworkId, Rc<BTreeSet<String>>>>,
}

/// The names of the volumes that concern the stack.
#[derive(Default)]
pub(super) struct Volumes<'a> {
    pub(super) own: BTreeSet<&'a str>,
    /// Volumes that are named after the stack, but that on some node belong to another stack or
    /// have a driver or options.
    pub(super) closed: BTreeSet<&'a str>,
}

/// The volumes that services outside of the stack mount.
#[derive(Default)]
struct Mounts {
    /// The names that have no placeholder.
    names: BTreeSet<String>,
    /// For each volume name with a placeholder, the text before the placeholder, if that text is
    /// named after the stack.
    starts: BTreeSet<String>,
}

impl<'a> Neighbours<'a> {
    pub(super) const fn new(state: &'a State, stack: &'a str) -> Self {
        Self {
            state,
            stack,
            longer_stacks: OnceCell::new(),
            volumes: OnceCell::new(),
            mounts: OnceCell::new(),
            names: RefCell::new(BTreeMap::new()),
        }
    }

    /// Whether `name` has the prefix of another stack whose name extends this stack's name.
    pub(super) fn is_of_longer_stack(&self, name: &str) -> bool {
        let mut starts = name.match_indices('_').map(|(end, _)| &name[..end]);
        starts
            .any(|start| is_named_after(start, self.stack) && self.longer_stacks().contains(start))
    }

    /// Whether a service outside of the stack mounts the volume, or could.
    pub(super) fn is_mounted(&self, name: &str) -> bool {
        let Mounts { names, starts } = self.mounts();
        names.contains(name) || starts.iter().any(|start| name.starts_with(start))
    }

    /// Whether any volume whose name begins with `start` is off limits to the stack. `start` has
    /// the stack's prefix.
    pub(super) fn has_foreign_volume_from(&self, start: &str) -> bool {
        let Mounts { names, starts } = self.mounts();
        let mut closed = self.longer_stacks().iter().chain(&self.volumes().closed);
        self.is_of_longer_stack(start)
            || self.is_mounted(start)
            || closed.any(|name| name.starts_with(start))
            || names.iter().chain(starts).any(|name| name.starts_with(start))
    }

    /// Returns the lowercase DNS names of the foreign services in a network. `is_foreign` must be
    /// the same in each call.
    pub(super) fn names_in(
        &self,
        network: NetworkId,
        is_foreign: impl Fn(&Service) -> bool,
    ) -> Rc<BTreeSet<String>> {
        let gather = || {
            let mut found = BTreeSet::new();
            for service in self.state.services_in(network).filter(|service| is_foreign(service)) {
                let spec = &service.spec;
                for (_, aliases) in attachments(&spec.task).filter(|(id, _)| *id == network) {
                    let names = aliases.iter().chain([&spec.name]);
                    found.extend(names.map(|name| name.to_ascii_lowercase()));
                }
            }
            Rc::new(found)
        };
        Rc::clone(self.names.borrow_mut().entry(network).or_insert_with(gather))
    }

    pub(super) fn volumes(&self) -> &Volumes<'a> {
        self.volumes.get_or_init(|| {
            let (state, stack) = (self.state, self.stack);
            let mut found = Volumes::default();
            for volume in state.volumes() {
                let name = volume.name.as_str();
                let is_plain =
                    sharing::is_local_driver(&volume.driver) && volume.options.is_empty();
                let is_own = volume.stack() == Some(stack);
                let is_closed = is_named_after(name, stack) && !(is_own && is_plain);
                found.own.extend(is_own.then_some(name));
                found.closed.extend(is_closed.then_some(name));
            }
            found
        })
    }

    /// Returns the stacks whose names look like object names of this stack, as `shop_eu` does for
    /// `shop`.
    fn longer_stacks(&self) -> &BTreeSet<&'a str> {
        self.longer_stacks.get_or_init(|| {
            let state = self.state;
            let of_services = state.services().filter_map(|service| service.stack());
            let of_networks = state.networks().filter_map(|network| network.stack());
            let of_secrets = state.secrets().filter_map(|secret| secret.stack());
            let of_volumes = state.volumes().filter_map(|volume| volume.stack());
            let deployed = state.stacks().map(|deployed| deployed.name.as_str());
            let all =
                of_services.chain(of_networks).chain(of_secrets).chain(of_volumes).chain(deployed);
            all.filter(|other| is_named_after(other, self.stack)).collect()
        })
    }

    fn mounts(&self) -> &Mounts {
        self.mounts.get_or_init(|| {
            let (state, stack) = (self.state, self.stack);
            let mut found = Mounts::default();
            for service in state.services().filter(|service| service.stack() != Some(stack)) {
                found.add(service, stack);
            }
            found
        })
    }
}

impl Mounts {
    fn add(&mut self, service: &Service, stack: &str) {
        for name in service.spec.task.named_volumes() {
            let name = with_service_name(name, &service.spec.name);
            match name.split_once("{{") {
                Some((start, _)) if is_named_after(start, stack) => {
                    self.starts.insert(start.to_owned());
                }
                Some(_) => {}
                None => {
                    self.names.insert(name);
                }
            }
        }
    }
}

/// Returns the networks that the tasks attach to, each with the tasks' aliases in that network.
pub(super) fn attachments(task: &TaskSpec) -> impl Iterator<Item = (NetworkId, &Vec<String>)> {
    let overlays = task.networks.iter().map(|network| (network.network_id, &network.aliases));
    overlays.chain(task.local_networks.iter().map(|network| (network.network_id, &network.aliases)))
}

/// Fills in the service name placeholder, the only one that has the same value for all tasks of a
/// service.
pub(super) fn with_service_name(name: &str, service: &str) -> String {
    name.replace("{{.Service.Name}}", service).replace("{{ .Service.Name }}", service)
}
