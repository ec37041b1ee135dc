//! Checks networks, and a service's DNS names in them.

use super::check::Check;
use super::neighbours::{attachments, with_service_name};
use ipnet::IpNet;
use shoal_model::access::allowance::Allowed;
use shoal_model::cluster::DEFAULT_ADDRESS_POOL;
use shoal_model::network::{IpamConfig, LocalAttachment, NetworkAttachment};
use shoal_model::spec::NodeNetwork;
use shoal_model::stack::StackNetwork;
use shoal_model::{Labels, Network, NetworkId, NetworkSpec, Service, ServiceSpec, TaskSpec};
use std::collections::BTreeSet;
use std::rc::Rc;

const FIELD: &str = "Networks";

/// The driver options that have an effect on an overlay network.
const OPTIONS: [&str; 3] = ["com.docker.network.driver.mtu", "encrypted", "mtu"];

/// A deployer can create an overlay network in the default pool only while the total stays within
/// this number. Each network gets the lowest free subnet, so without a limit a deployer could
/// obtain any subnet in the pool.
pub(super) const DEFAULT_POOL_NETWORKS_MAX: usize = 250;

impl Check<'_> {
    /// Checks a network that is created. The services that are checked after it may use its `id`.
    pub(crate) fn network(&mut self, id: NetworkId, spec: &NetworkSpec) {
        self.declare_network(id, &spec.name);
        let stored = self.state.network_by_name(&spec.name);
        self.name(&spec.name, stored.map(|stored| stored.stack()));
        self.network_settings(spec);
    }

    pub(super) fn stack_network(&mut self, declared: &StackNetwork) {
        let StackNetwork { id, spec, is_external } = declared;
        let stored = self.state.network_by_name(&spec.name);
        let is_lent =
            stored.is_some() && self.allowed.contains(&&Allowed::Network(spec.name.clone()));
        if *is_external || self.is_stored() {
            self.declare_network(*id, &spec.name);
            self.used_network("Name", &spec.name);
        } else if is_lent {
            // The network is shared by its name. If it is removed meanwhile, the deployment creates
            // it from this spec, so the settings are checked too.
            self.declare_network(*id, &spec.name);
            self.network_settings(spec);
        } else {
            self.network(*id, spec);
        }
    }

    /// Checks which networks the tasks are in.
    pub(super) fn task_networks(&mut self, task: &TaskSpec) {
        match task.node_network {
            Some(own @ (NodeNetwork::Host | NodeNetwork::Bridge)) => {
                let what = format_args!("use the network `{}` of a node", own.as_str());
                self.admins_only(true, FIELD, what);
            }
            None if task.networks.is_empty() && task.local_networks.is_empty() => self.refuse(
                FIELD,
                "a service without a network shares its node's bridge with unrelated containers: give it one of the stack's networks",
            ),
            None => {}
        }
        let mut has_options = task.network_options.values().any(|options| !options.is_empty());
        for NetworkAttachment { network_id, aliases: _ } in &task.networks {
            self.attachment(*network_id);
        }
        // Validation compares the name and the definition with those of the stored network.
        for LocalAttachment { network_id, options, name: _, definition: _, aliases: _ } in
            &task.local_networks
        {
            self.attachment(*network_id);
            has_options |= !options.is_empty();
        }
        self.admins_only(has_options, FIELD, "set options on a task's network interface");
    }

    /// Checks a service's DNS names, which must not capture traffic meant for another stack or for
    /// the internet. This also applies in the stack's own networks, since an admin can add other
    /// stacks to any network later.
    pub(super) fn names_in_networks(&mut self, spec: &ServiceSpec) {
        if self.caller().is_none() {
            return;
        }
        let state = self.state;
        let stored = self.own_service(&spec.name).map(|service| &service.spec.task);
        let hostname = &spec.task.container.hostname;
        for (id, aliases) in attachments(&spec.task) {
            let declared = self.declared_networks.get(&id);
            let network =
                declared.and_then(|name| state.network_by_name(name)).or(state.network(id));
            let shared = network.map(|network| &**network).filter(|network| {
                let has_others =
                    !self.is_own(network.stack()) || !self.foreign_names(network.id).is_empty();
                has_others && self.may_use_network(&network.spec.name)
            });
            let held = stored.zip(network).and_then(|(task, network)| {
                attachments(task).find(|(other, _)| *other == network.id)
            });
            let is_new = |name: &&String| {
                held.is_none_or(|(_, had)| **name != spec.name && !had.contains(name))
            };
            for name in aliases.iter().chain([&spec.name]).filter(is_new) {
                self.name_in_network("Networks.Aliases", shared, name, &spec.name);
            }
            let had_hostname =
                held.and(stored).is_some_and(|task| task.container.hostname == *hostname);
            if !hostname.is_empty() && !had_hostname {
                let name = with_service_name(hostname, &spec.name).replace("{{.Task.Slot}}", "1");
                self.name_in_network("Hostname", shared, &name, &spec.name);
            }
        }
    }

    /// Checks one DNS name of `service` in a network. `shared` is that network if other stacks
    /// currently use it.
    fn name_in_network(
        &mut self,
        field: &str,
        shared: Option<&Network>,
        name: &str,
        service: &str,
    ) {
        let stack = self.stack;
        let short = service.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_'));
        let is_own = name == service || Some(name) == short || self.is_own_name(name);
        let lower = name.to_ascii_lowercase();
        let is_foreign = |other: &Service| self.is_foreign(other.stack());
        let is_taken = shared
            .is_some_and(|network| self.foreign_names(network.id).contains(&lower))
            || (name.contains('_')
                && self.state.services_by_dns_name(name).into_iter().any(is_foreign));
        let problem = if name.contains(['.', '{']) {
            format!(
                "`{name}` could shadow an external host: use a name without dots or placeholders"
            )
        } else if !is_own && (shared.is_some() || name.contains('_')) {
            format!("`{name}` could shadow another stack's service: it must begin with `{stack}_`")
        } else if is_taken {
            format!("another stack already uses the name `{name}`: choose another name")
        } else {
            return;
        };
        self.refuse(field, problem);
    }

    /// Returns the lowercase DNS names, in one network, of the services that the caller can't
    /// deploy.
    fn foreign_names(&self, id: NetworkId) -> Rc<BTreeSet<String>> {
        self.neighbours.names_in(id, |service| self.is_foreign(service.stack()))
    }

    /// Records the name for a network's id. The first declaration of an id wins, because that is
    /// the declaration that a deployment uses to find the network.
    fn declare_network(&mut self, id: NetworkId, name: &str) {
        self.begin("network", name);
        self.declared_networks.entry(id).or_insert_with(|| name.to_owned());
    }

    fn network_settings(&mut self, spec: &NetworkSpec) {
        // `attachable` only admits standalone containers, which only admins can create.
        let NetworkSpec {
            name,
            labels,
            ingress,
            ipam,
            options,
            local,
            attachable: _,
            internal: _,
            ipv6: _,
            mtu: _,
        } = spec;
        let stored = self.state.network_by_name(name).filter(|stored| self.is_own(stored.stack()));
        let has = stored.map(|stored| &stored.spec);
        self.stack_label(labels);
        self.labels("Labels", labels, has.map(|has| &has.labels), &[]);
        self.admins_only(*ingress, "Ingress", "create the ingress network");
        let is_new = local.is_some() && has.is_none_or(|has| has.local != *local);
        self.admins_only(is_new, "Driver", "create a node-local network: use `overlay`");
        self.addresses(name, ipam);
        self.network_options(options, has.map(|has| &has.options));
    }

    /// Allows a deployer to specify only the subnets that the network already has. A subnet shadows
    /// any machines with the same addresses for the whole cluster, and its tasks can impersonate
    /// those machines. That is true within the address pools too.
    fn addresses(&mut self, name: &str, ipam: &[IpamConfig]) {
        let stored = self.state.network_by_name(name).filter(|_| self.may_use_network(name));
        let is_kept = |config: &IpamConfig| {
            let IpamConfig { subnet, gateway, ip_range } = config;
            let is_bare = gateway.is_none() && ip_range.is_none();
            stored.is_some_and(|stored| {
                stored.spec.ipam.contains(config)
                    || (is_bare && *subnet == IpNet::V4(stored.subnets.ipv4))
            })
        };
        let what = "choose a subnet, a gateway or a range: leave them out";
        self.admins_only(!ipam.iter().all(is_kept), "IPAM.Config", what);
        if stored.is_none() {
            self.count_new_network();
        }
    }

    /// Counts a new network against `DEFAULT_POOL_NETWORKS_MAX`. Only the default address pool has
    /// that limit, because its range also includes addresses used by offices and VPNs. Pools that
    /// an admin has chosen are meant for the cluster.
    fn count_new_network(&mut self) {
        self.new_networks += 1;
        let state = self.state;
        let is_default = state
            .cluster()
            .is_none_or(|cluster| cluster.spec.address_pools.contains(&DEFAULT_ADDRESS_POOL));
        let overlays = state.networks().filter(|network| network.spec.local.is_none()).count();
        let is_full = is_default && overlays + self.new_networks > DEFAULT_POOL_NETWORKS_MAX;
        let what = format_args!(
            "create more than {DEFAULT_POOL_NETWORKS_MAX} networks in a cluster with the default address pool: remove one"
        );
        self.admins_only(is_full, "IPAM", what);
    }

    fn network_options(&mut self, options: &Labels, has: Option<&Labels>) {
        for (key, value) in options.iter().filter(|(key, _)| !OPTIONS.contains(&key.as_str())) {
            let is_new = has.and_then(|has| has.get(key)) != Some(value);
            self.admins_only(is_new, "Options", format_args!("set the option `{key}`"));
        }
    }

    fn attachment(&mut self, id: NetworkId) {
        let stored = self.state.network(id);
        // If the id belongs to a stored network, check that network even if the request declares
        // the id. Only the declaration's name has been checked, but its id is used as long as no
        // network has that name.
        let is_usable = match stored {
            Some(stored) => self.may_use_network(&stored.spec.name),
            None => self.is_stored() || self.declared_networks.contains_key(&id),
        };
        if is_usable {
            return;
        }
        match stored.filter(|stored| self.caller().is_none_or(|access| access.sees(stored.stack())))
        {
            Some(stored) => self.used_network(FIELD, &stored.spec.name),
            None => {
                let stack = self.stack;
                let hint = format!("an admin can run `shoal stack allow {stack} --network NAME`");
                self.refuse_with_remedy(
                    FIELD,
                    format_args!("the stack has no network `{id}`: {hint}"),
                );
            }
        }
    }

    fn used_network(&mut self, field: &str, name: &str) {
        if !self.may_use_network(name) {
            let problem = format!("network `{name}` is not an overlay network of the stack");
            self.require_allowed(&Allowed::Network(name.to_owned()), field, problem);
        }
    }

    /// Whether the stack may use the named network. A node-local network can give access to the
    /// nodes' LAN, so it needs an exception even if an admin created it for the stack.
    fn may_use_network(&self, name: &str) -> bool {
        let stored = self.state.network_by_name(name);
        let is_overlay = stored.is_none_or(|stored| stored.spec.local.is_none());
        (is_overlay && self.is_own_object(name, stored.map(|stored| stored.stack())))
            || self.allowed.contains(&&Allowed::Network(name.to_owned()))
    }
}
