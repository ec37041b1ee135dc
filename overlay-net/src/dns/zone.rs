//! The table of names, indexed for lookups: the addresses of a name for a container, and the name
//! of an address.

use super::table::{
    Addresses, DnsChange, DnsKey, DnsMember, DnsNames, DnsNetwork, DnsService, DnsServiceUpdate,
    DnsUpdate, NameOwner,
};
use shoal_model::{ContainerId, NetworkId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

/// The result of looking up a name or an address in a container's networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found<T> {
    /// The name or address exists. A name may have no address at the moment.
    Here(T),
    /// The name or address does not exist, and no upstream server could resolve it.
    Nowhere,
    /// The name or address is not ours.
    NotOurs,
}

/// All names of a node, indexed.
#[derive(Debug, Default)]
pub(super) struct Zone {
    /// The names in local networks, which the engine provides.
    pub(super) local: super::local::LocalZone,
    /// The stack of each container that belongs to one.
    pub(super) stacks: BTreeMap<ContainerId, String>,
    networks: BTreeMap<NetworkId, Network>,
    services: BTreeMap<NameOwner, DnsService>,
    by_hostname: HashMap<String, BTreeSet<NameOwner>>,
}

/// One search for a name.
struct Search<'z> {
    zone: &'z Zone,
    /// The networks to search, in order.
    networks: Vec<&'z Network>,
    /// The stack of the querying container.
    stack: Option<&'z str>,
}

#[derive(Debug, Default)]
struct Network {
    /// `None` until the network itself is announced; its names are invisible until then.
    info: Option<DnsNetwork>,
    owners: BTreeMap<NameOwner, DnsNames>,
    by_name: HashMap<String, BTreeSet<NameOwner>>,
    by_address: HashMap<IpAddr, BTreeSet<NameOwner>>,
}

impl Zone {
    /// Applies an update to the table.
    pub(super) fn apply(&mut self, update: DnsUpdate) {
        if update.complete {
            self.networks.clear();
        }
        for change in update.changes {
            match change {
                DnsChange::Network(id, info) => self.networks.entry(id).or_default().info = info,
                DnsChange::Names(DnsKey { network_id, owner }, names) => {
                    let network = self.networks.entry(network_id).or_default();
                    network.set(owner, names);
                }
            }
        }
        self.networks.retain(|_, network| network.info.is_some() || !network.owners.is_empty());
    }

    /// Applies an update to the services' stacks and host names.
    pub(super) fn apply_services(&mut self, update: DnsServiceUpdate) {
        if update.complete {
            self.services.clear();
            self.by_hostname.clear();
        }
        for (id, service) in update.changes {
            let owner = NameOwner::Service(id);
            if let Some(old) = self.services.remove(&owner) {
                forget(&mut self.by_hostname, old.hostnames.into_values(), owner);
            }
            let Some(service) = service else { continue };
            for name in service.hostnames.values() {
                self.by_hostname.entry(name.clone()).or_default().insert(owner);
            }
            self.services.insert(owner, service);
        }
    }

    /// Resolves `name` for a container of `stack` in `networks`. The name is in lower case and
    /// without the final dot.
    ///
    /// The networks are searched in order, first for the whole name, then for `NAME.NETWORK`. Host
    /// names are considered only after that, so they never shadow the name of a service or a
    /// container. The one exception is that a host name in the querier's own stack takes precedence
    /// over the short names of other stacks.
    pub(super) fn addresses(
        &self,
        networks: &[NetworkId],
        stack: Option<&str>,
        name: &str,
    ) -> Found<Vec<Addresses>> {
        let known = networks.iter().filter_map(|id| self.networks.get(id));
        let known: Vec<_> = known.filter(|network| network.info.is_some()).collect();
        let search = |networks| Search { zone: self, networks, stack };
        let qualified = name.match_indices('.').filter_map(|(dot, _)| {
            let is_it = |info: &DnsNetwork| info.name == name[dot + 1..];
            let network = known.iter().find(|network| network.info.as_ref().is_some_and(is_it))?;
            Some((search(vec![*network]), &name[..dot]))
        });
        let mut searches = vec![(search(known.clone()), name)];
        searches.extend(qualified);
        let found = searches
            .iter()
            .find_map(|(search, name)| search.own_hostname(name).or_else(|| search.name(name)));
        found
            .or_else(|| searches.iter().find_map(|(search, name)| search.hostname(name)))
            .map_or(Found::NotOurs, Found::Here)
    }

    /// The name of `address`: `NAME.NETWORK`.
    pub(super) fn name_of(&self, networks: &[NetworkId], address: IpAddr) -> Found<String> {
        let known = || networks.iter().filter_map(|id| self.networks.get(id));
        if let Some(name) = known().find_map(|network| network.name_of(address)) {
            return Found::Here(name);
        }
        if known().any(|network| network.covers(address)) { Found::Nowhere } else { Found::NotOurs }
    }

    /// Whether a container in `networks` may resolve outside names.
    pub(super) fn sees_outside(&self, networks: &[NetworkId]) -> bool {
        let mut known = networks.iter().filter_map(|id| self.networks.get(id)?.info.as_ref());
        known.any(|network| !network.internal)
    }
}

impl<'z> Search<'z> {
    /// The addresses of a name in the first network that has it.
    fn name(&self, name: &str) -> Option<Vec<Addresses>> {
        self.networks.iter().find_map(|network| {
            self.exact(network, name)
                .or_else(|| self.tasks(network, name))
                .or_else(|| self.slot(network, name))
                .or_else(|| self.member(network, name))
        })
    }

    /// Returns the addresses of the tasks in the querier's stack that have this host name, provided
    /// that all other matches for `name` are short names of services in other stacks.
    fn own_hostname(&self, name: &str) -> Option<Vec<Addresses>> {
        let is_short_in_other_stack = |owner: &NameOwner| {
            let stack = self.zone.services.get(owner).map_or("", |service| service.stack.as_str());
            let is_full = name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
            !stack.is_empty() && !is_full && !self.is_own(owner)
        };
        let owners =
            || self.networks.iter().filter_map(|network| network.by_name.get(name)).flatten();
        let is_first = owners().next().is_some()
            && owners().all(is_short_in_other_stack)
            && self.has_own(|_| self.zone.by_hostname.get(name));
        is_first.then(|| self.hostname(name))?
    }

    /// Returns the addresses of the tasks with this host name. Peers look each other up before they
    /// are ready, so tasks out of rotation are included too, unless a task in rotation has the same
    /// name.
    fn hostname(&self, name: &str) -> Option<Vec<Addresses>> {
        self.networks.iter().find_map(|network| {
            let mut tasks = Vec::new();
            for (owner, names) in self.visible(network, |_| self.zone.by_hostname.get(name)) {
                let hostnames = &self.zone.services.get(owner)?.hostnames;
                let has_it = |task: &&DnsMember| {
                    hostnames.get(&task.id).is_some_and(|hostname| hostname == name)
                };
                tasks.extend(names.members.iter().filter(has_it));
            }
            some(in_rotation(tasks.iter().copied()))
                .or_else(|| some(tasks.iter().map(|task| task.addresses)))
        })
    }

    /// Returns the owners of a name in `network` that the querier may see. If the querier's own
    /// stack has the name in any of the networks, other owners are hidden: `db` must never resolve
    /// to another stack's database. `holders` returns all owners of the name.
    fn visible(
        &self,
        network: &'z Network,
        holders: impl Fn(&'z Network) -> Option<&'z BTreeSet<NameOwner>>,
    ) -> Vec<(&'z NameOwner, &'z DnsNames)> {
        let has_own = self.has_own(&holders);
        let owners = holders(network).into_iter().flatten();
        let shown = owners.filter(|owner| !has_own || self.is_own(owner));
        shown.filter_map(|owner| network.owners.get_key_value(owner)).collect()
    }

    /// Whether a service of the querier's stack is among the `holders` in any of the networks.
    fn has_own(&self, holders: impl Fn(&'z Network) -> Option<&'z BTreeSet<NameOwner>>) -> bool {
        self.networks.iter().any(|&network| {
            let mut owners = holders(network).into_iter().flatten();
            owners.any(|owner| network.owners.contains_key(owner) && self.is_own(owner))
        })
    }

    fn is_own(&self, owner: &NameOwner) -> bool {
        self.zone
            .services
            .get(owner)
            .is_some_and(|service| Some(service.stack.as_str()) == self.stack)
    }

    fn owners_of(
        &self,
        network: &'z Network,
        name: &str,
    ) -> impl Iterator<Item = (&'z NameOwner, &'z DnsNames)> {
        self.visible(network, |network| network.by_name.get(name)).into_iter()
    }

    /// Services that have `name` as their name or alias.
    fn services(&self, network: &'z Network, name: &str) -> impl Iterator<Item = &'z DnsNames> {
        self.owners_of(network, name).filter_map(move |(owner, names)| {
            let is_service = matches!(owner, NameOwner::Service(_));
            (is_service && names_owner(names, name)).then_some(names)
        })
    }

    /// Resolves an exact name or alias of a service, a container or a task.
    fn exact(&self, network: &'z Network, name: &str) -> Option<Vec<Addresses>> {
        let mut owners = self.owners_of(network, name).peekable();
        owners.peek()?;
        let mut found = Vec::new();
        for (_, names) in owners {
            match names.vip {
                Some(vip) if names_owner(names, name) => found.push(vip),
                _ if names_owner(names, name) => found.extend(in_rotation(&names.members)),
                _ => found.extend(in_rotation(
                    names.members.iter().filter(|member| member.aliases.iter().any(|a| a == name)),
                )),
            }
        }
        Some(found)
    }

    /// Resolves `tasks.SERVICE` to the service's tasks that are in rotation.
    fn tasks(&self, network: &'z Network, name: &str) -> Option<Vec<Addresses>> {
        let mut services = self.services(network, name.strip_prefix("tasks.")?).peekable();
        services.peek()?;
        Some(services.flat_map(|names| in_rotation(&names.members)).collect())
    }

    /// Resolves `SLOT.SERVICE`. A task's own name resolves even when the task is out of rotation,
    /// because the client wants this specific task.
    fn slot(&self, network: &'z Network, name: &str) -> Option<Vec<Addresses>> {
        let (slot, service) = name.split_once('.')?;
        let slot = decimal(slot)?;
        let members = self.services(network, service).flat_map(|names| &names.members);
        some(latest(members.filter(|member| member.slot == slot)).map(|member| member.addresses))
    }

    /// Resolves `SERVICE.SLOT`, optionally followed by the task's id. For a global service, the
    /// node's id takes the place of the slot.
    fn member(&self, network: &'z Network, name: &str) -> Option<Vec<Addresses>> {
        let (front, last) = name.rsplit_once('.')?;
        let stable = self.services(network, front).flat_map(|names| &names.members);
        let stable = stable.filter(|member| member.name == name);
        let owner = front.rsplit_once('.').map(|(service, _)| service);
        let full = owner.into_iter().flat_map(|service| self.services(network, service));
        let full = full.flat_map(|names| &names.members);
        let full = full.filter(|member| member.name == front && is_task(member, last));
        some(latest(stable).chain(full).map(|member| member.addresses))
    }
}

impl Network {
    fn set(&mut self, owner: NameOwner, names: Option<DnsNames>) {
        if let Some(old) = self.owners.remove(&owner) {
            forget(&mut self.by_name, all_names(&old).map(str::to_owned), owner);
            forget(&mut self.by_address, all_addresses(&old), owner);
        }
        if let Some(names) = names {
            for name in all_names(&names) {
                self.by_name.entry(name.to_owned()).or_default().insert(owner);
            }
            for address in all_addresses(&names) {
                self.by_address.entry(address).or_default().insert(owner);
            }
            self.owners.insert(owner, names);
        }
    }

    fn name_of(&self, address: IpAddr) -> Option<String> {
        let domain = &self.info.as_ref()?.name;
        let owner = self.by_address.get(&address)?.first()?;
        let names = self.owners.get(owner)?;
        let is_vip = names.vip.is_some_and(|vip| vip.each().any(|own| own == address));
        let member =
            names.members.iter().find(|member| member.addresses.each().any(|own| own == address));
        let name = match member {
            Some(member) if !is_vip => &member.name,
            _ => &names.name,
        };
        Some(format!("{name}.{domain}"))
    }

    fn covers(&self, address: IpAddr) -> bool {
        let Some(info) = &self.info else {
            return false;
        };
        match address {
            IpAddr::V4(address) => info.subnets.ipv4.contains(&address),
            IpAddr::V6(address) => info.subnets.ipv6.is_some_and(|net| net.contains(&address)),
        }
    }
}

/// Returns the members that stable names resolve to. If a task in rotation has a name, only that
/// task is returned, because any other task with that name is its predecessor on a lost host.
fn latest<'m>(members: impl Iterator<Item = &'m DnsMember>) -> impl Iterator<Item = &'m DnsMember> {
    let members: Vec<_> = members.collect();
    let served: BTreeSet<&str> = members
        .iter()
        .filter(|member| member.in_rotation)
        .map(|member| member.name.as_str())
        .collect();
    members
        .into_iter()
        .filter(move |member| member.in_rotation || !served.contains(member.name.as_str()))
}

fn some<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let items: Vec<_> = items.collect();
    (!items.is_empty()).then_some(items)
}

fn in_rotation<'m>(
    members: impl IntoIterator<Item = &'m DnsMember>,
) -> impl Iterator<Item = Addresses> {
    let members = members.into_iter().filter(|member| member.in_rotation);
    members.map(|member| member.addresses)
}

fn names_owner(names: &DnsNames, name: &str) -> bool {
    names.name == name || names.aliases.iter().any(|alias| alias == name)
}

fn is_task(member: &DnsMember, id: &str) -> bool {
    use shoal_model::messages::netstate::EndpointId;
    matches!(member.id, EndpointId::Task(task) if task.to_string() == id)
}

/// Parses a slot number in canonical form: `3`, but neither `03` nor `+3`.
fn decimal(text: &str) -> Option<u64> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
    if plain { text.parse().ok() } else { None }
}

fn all_names(names: &DnsNames) -> impl Iterator<Item = &str> {
    let own = std::iter::once(&names.name).chain(&names.aliases);
    let members = names.members.iter().flat_map(|member| &member.aliases);
    own.chain(members).map(String::as_str)
}

fn all_addresses(names: &DnsNames) -> impl Iterator<Item = IpAddr> {
    let vip = names.vip.into_iter();
    let members = names.members.iter().map(|member| member.addresses);
    vip.chain(members).flat_map(Addresses::each)
}

fn forget<K: std::hash::Hash + Eq>(
    index: &mut HashMap<K, BTreeSet<NameOwner>>,
    keys: impl Iterator<Item = K>,
    owner: NameOwner,
) {
    for key in keys {
        if let Some(owners) = index.get_mut(&key) {
            owners.remove(&owner);
            if owners.is_empty() {
                index.remove(&key);
            }
        }
    }
}
