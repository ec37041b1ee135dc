//! DNS names in this machine's local networks. They come from the engine, one container at a time.

use serde::{Deserialize, Serialize};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

/// A container in local networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalNames {
    /// The path at which the container's network namespace is pinned.
    pub netns: PathBuf,
    /// Upstream servers, which are queried from the container's namespace. If empty, the host's
    /// resolvers are queried from the host.
    pub nameservers: Vec<IpAddr>,
    /// The path of the `resolv.conf` that lists the host's name servers.
    pub host_resolv_conf: PathBuf,
    /// The container's networks, in the order in which names are looked up.
    pub places: Vec<LocalPlace>,
}

/// A container's membership in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalPlace {
    /// The network's unique name, and the domain of its names.
    pub network: String,
    pub internal: bool,
    /// The container's names in lower case. Reverse lookups return the first one.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Aliases that only this container sees, each with the name that it stands for. In lower case.
    pub links: Vec<(String, String)>,
}

impl LocalNames {
    /// Whether queries may be forwarded. A container's own name servers are queried from inside its
    /// namespace, so they give an internal network no outbound access.
    pub(super) fn sees_outside(&self) -> bool {
        !self.nameservers.is_empty() || self.places.iter().any(|place| !place.internal)
    }
}

/// All local names, indexed by network.
#[derive(Debug, Default)]
pub(super) struct LocalZone {
    places: BTreeMap<ContainerId, Vec<LocalPlace>>,
    by_name: BTreeMap<(String, String), Vec<IpAddr>>,
    by_address: BTreeMap<(String, IpAddr), String>,
}

impl LocalZone {
    pub(super) fn set(&mut self, id: ContainerId, names: Option<&LocalNames>) {
        for place in self.places.remove(&id).unwrap_or_default() {
            for name in place.names {
                let key = (place.network.clone(), name);
                let mut others = self.by_name.remove(&key).unwrap_or_default();
                others.retain(|address| !place.addresses.contains(address));
                if !others.is_empty() {
                    self.by_name.insert(key, others);
                }
            }
            for address in place.addresses {
                self.by_address.remove(&(place.network.clone(), address));
            }
        }
        let Some(names) = names else { return };
        for place in &names.places {
            for name in &place.names {
                self.by_name
                    .entry((place.network.clone(), name.clone()))
                    .or_default()
                    .extend(&place.addresses);
            }
            let Some(name) = place.names.first() else { continue };
            for address in &place.addresses {
                self.by_address
                    .insert((place.network.clone(), *address), format!("{name}.{}", place.network));
            }
        }
        self.places.insert(id, names.places.clone());
    }

    /// Resolves a link's alias, a name, or `NAME.NETWORK`. For each address family, the result
    /// comes from the first network that has addresses of that family.
    pub(super) fn addresses(&self, querier: &LocalNames, name: &str) -> Option<Vec<IpAddr>> {
        let mut found: Vec<IpAddr> = Vec::new();
        for place in &querier.places {
            let linked = place
                .links
                .iter()
                .filter(|(alias, _)| alias == name)
                .map(|(_, target)| target.as_str());
            let bare = name.strip_suffix(&format!(".{}", place.network.to_lowercase()));
            let mut spellings = linked.chain([name]).chain(bare);
            let here = spellings
                .find_map(|name| self.by_name.get(&(place.network.clone(), name.to_owned())));
            let known = [found.iter().any(IpAddr::is_ipv4), found.iter().any(IpAddr::is_ipv6)];
            found.extend(
                here.into_iter().flatten().filter(|one| !known[usize::from(one.is_ipv6())]),
            );
        }
        (!found.is_empty()).then_some(found)
    }

    pub(super) fn name_of(&self, querier: &LocalNames, address: IpAddr) -> Option<String> {
        querier
            .places
            .iter()
            .find_map(|place| self.by_address.get(&(place.network.clone(), address)).cloned())
    }
}
