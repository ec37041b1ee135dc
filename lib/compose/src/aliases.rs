//! The network aliases that `container_name` and `links` give a service.

use crate::error::Result;
use crate::fields::each;
use crate::networks::DEFAULT;
use crate::node::Node;
use crate::report::suggestion;
use std::collections::{BTreeMap, BTreeSet};

/// Maps a network key and a name in that network to the key of the service with that name.
type Names<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

/// Maps a service key to that service's aliases, each with the key of its network.
pub(crate) type Aliases<'a> = BTreeMap<&'a str, Vec<(&'a str, &'a str)>>;

/// Collects the aliases that `container_name` and `links` give the services. An alias is visible in
/// a whole network, so it must not equal another service's name in that network. Otherwise clients
/// would alternate between the two services.
pub(crate) fn of_services<'a>(services: &[(&'a str, &'a Node)]) -> Aliases<'a> {
    let networks = services.iter().map(|(key, node)| (*key, networks_of(node))).collect();
    let mut all = Assigned { networks, names: Names::new(), aliases: Aliases::new() };
    for &(key, service) in services {
        for &network in &all.networks[key] {
            let own = service.get("networks").and_then(|it| it.get(network)?.get("aliases"));
            let own = own.map(Node::children).unwrap_or_default();
            let own = own.into_iter().filter_map(Node::as_text).chain([key]);
            all.names.extend(own.map(|name| ((network, name), key)));
        }
    }
    for &(key, service) in services {
        each(service.get("container_name"), |node| all.container_name(key, node));
    }
    for &(key, service) in services {
        let links = service.get("links").and_then(|links| links.reported(links.items()));
        each(links.unwrap_or_default(), |node| all.link(key, node));
    }
    all.aliases
}

fn networks_of(service: &Node) -> BTreeSet<&str> {
    let named = service.get("networks").and_then(|it| it.entries().ok()).unwrap_or_default();
    match (named.is_empty(), service.text_at("network_mode")) {
        (false, _) => named.into_iter().map(|(key, _)| key).collect(),
        (true, Some("host" | "bridge" | "none")) => BTreeSet::new(),
        (true, _) => [DEFAULT].into(),
    }
}

struct Assigned<'a> {
    /// Maps a service key to the keys of that service's networks.
    networks: BTreeMap<&'a str, BTreeSet<&'a str>>,
    names: Names<'a>,
    aliases: Aliases<'a>,
}

impl<'a> Assigned<'a> {
    fn container_name(&mut self, service: &'a str, node: &'a Node) -> Result<()> {
        let name = node.name()?;
        let networks = self.networks[service].clone();
        if !name.is_empty()
            && let Some(other) = self.add(service, name, &networks)
        {
            node.disregard(&format!("`{name}` is already a name of the service `{other}`"));
        }
        Ok(())
    }

    /// Applies a `links` item, `SERVICE[:ALIAS]`. Only the alias matters, because services that
    /// share a network can reach each other anyway.
    fn link(&mut self, from: &str, node: &'a Node) -> Result<()> {
        let text = node.name()?;
        let (target, alias) = text.split_once(':').unwrap_or((text, text));
        let Some((&target, theirs)) = self.networks.get_key_value(target) else {
            let hint = suggestion(target, self.networks.keys().copied());
            node.disregard(&format!("no service `{target}` is deployed{hint}"));
            return Ok(());
        };
        let shared = theirs & &self.networks[from];
        if shared.is_empty() {
            node.disregard(&format!("`{from}` and `{target}` share no network"));
        }
        match self.add(target, alias, &shared) {
            None => Ok(()),
            Some(other) => Err(node.error(format!(
                "`{alias}` would resolve to both `{target}` and `{other}`, since an alias is \
                 visible in the whole network: choose another alias, or separate the networks"
            ))),
        }
    }

    /// Gives `service` the alias `name` in `networks`. If another service has that name in one of
    /// them, this adds nothing and returns that service.
    fn add(
        &mut self,
        service: &'a str,
        name: &'a str,
        networks: &BTreeSet<&'a str>,
    ) -> Option<&'a str> {
        let mut owners = networks.iter().filter_map(|network| self.names.get(&(*network, name)));
        if let Some(other) = owners.find(|owner| **owner != service) {
            return Some(other);
        }
        for &network in networks {
            if self.names.insert((network, name), service).is_none() {
                self.aliases.entry(service).or_default().push((network, name));
            }
        }
        None
    }
}
