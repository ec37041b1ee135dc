//! Subnets of networks: chosen from the cluster's pools, or specified by the user and checked to be
//! free.

use super::error::AllocationError;
use super::mesh;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_model::cluster::DEFAULT_ADDRESS_POOL;
use shoal_model::cluster::node::MACHINE_NETWORKS_MAX;
use shoal_model::network::{IpamConfig, NetworkSpec, Subnets};
use shoal_model::{Cluster, ClusterSpec, Node, NodeRole};
use shoal_store::{State, role_now};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

/// Prefix lengths of IPv4 subnets.
pub(crate) const IPV4_PREFIX_LEN: RangeInclusive<u8> = 8..=29;

/// Prefix length of the ingress network. It is larger than other networks, because it contains
/// every task that publishes a port and has no other network.
const INGRESS_PREFIX_LEN: u8 = 20;

/// The ranges from which a container can't be given an address, each with its name.
const UNUSABLE: [(Ipv4Net, &str); 5] = [
    (Ipv4Net::new_assert(Ipv4Addr::new(0, 0, 0, 0), 8), "this host"),
    (Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8), "loopback"),
    (Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16), "link-local"),
    (Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4), "multicast"),
    (Ipv4Net::new_assert(Ipv4Addr::new(240, 0, 0, 0), 4), "reserved"),
];

/// An address range that is in use already.
struct UsedRange {
    net: IpNet,
    holder: String,
    /// The range was reported only by a worker that claims implausibly many addresses. It is
    /// avoided as long as another subnet is free.
    is_doubtful: bool,
}

/// The subnets of a new network.
///
/// # Errors
/// The requested subnet is invalid or in use, or none is left.
pub fn choose(
    state: &State,
    cluster: &Cluster,
    spec: &NetworkSpec,
) -> Result<Subnets, AllocationError> {
    let mut taken = taken_by_cluster(state, cluster);
    if spec.local.is_some() {
        return placeholder(state, &taken);
    }
    taken.extend(state.nodes().flat_map(|node| taken_by_host(node, cluster)));
    let (wanted_ipv4, wanted_ipv6) = requested_subnets(spec)?;
    let (ipv4, gateway, range) = match wanted_ipv4 {
        Some((subnet, requested)) => {
            refuse_overlap(&taken, subnet.into())?;
            user_ipv4(subnet, requested)?
        }
        None => {
            let free = |taken: &[UsedRange]| from_pools(state, &cluster.spec, spec.ingress, taken);
            let subnet = free(&taken).or_else(|_| {
                taken.retain(|range| !range.is_doubtful);
                free(&taken)
            })?;
            (subnet, first_host(subnet), subnet)
        }
    };
    let mut subnets = Subnets { ipv4, gateway, range, ipv6: None, gateway_ipv6: None };
    if spec.ipv6 {
        let gateway = match wanted_ipv6 {
            Some((subnet, requested)) => {
                refuse_overlap(&taken, subnet.into())?;
                subnets.ipv6 = Some(subnet);
                user_ipv6(ipv4, subnet, requested)?
            }
            None => {
                subnets.ipv6 = Some(free_ipv6(cluster, &taken)?);
                None
            }
        };
        subnets.gateway_ipv6 = gateway.or_else(|| subnets.ipv6_of(subnets.gateway));
    }
    Ok(subnets)
}

/// Returns the placeholder stored for a network whose subnets are chosen by the nodes: a single
/// unusable address.
fn placeholder(state: &State, taken: &[UsedRange]) -> Result<Subnets, AllocationError> {
    let [.., (reserved, _)] = UNUSABLE;
    let ipv4 = first_free(reserved, 32, taken).ok_or_else(|| AllocationError::NoSubnet {
        pools: reserved.to_string(),
        prefix_len: 32,
        networks: state.networks().count(),
    })?;
    Ok(Subnets { ipv4, gateway: ipv4.addr(), range: ipv4, ipv6: None, gateway_ipv6: None })
}

type Ipv4Request<'a> = Option<(Ipv4Net, &'a IpamConfig)>;
type Ipv6Request<'a> = Option<(Ipv6Net, &'a IpamConfig)>;

/// Splits the requested subnets by address family, allowing at most one subnet per family.
fn requested_subnets(
    spec: &NetworkSpec,
) -> Result<(Ipv4Request<'_>, Ipv6Request<'_>), AllocationError> {
    let mut ipv4 = None;
    let mut ipv6 = None;
    for (place, config) in spec.ipam.iter().enumerate() {
        let field = format!("IPAM.Config[{place}].Subnet");
        let subnet = config.subnet;
        if subnet != subnet.trunc() {
            return Err(AllocationError::invalid(
                field,
                format!("{subnet} has host bits set: it should be {}", subnet.trunc()),
            ));
        }
        let again = match subnet {
            IpNet::V4(subnet) => ipv4.replace((subnet, config)).is_some(),
            IpNet::V6(subnet) => ipv6.replace((subnet, config)).is_some(),
        };
        if again {
            return Err(AllocationError::invalid(
                field,
                format!(
                    "{subnet} is a second subnet of the same IP family: a network can have one \
                     IPv4 and one IPv6 subnet"
                ),
            ));
        }
    }
    if let Some((subnet, _)) = ipv6
        && !spec.ipv6
    {
        return Err(AllocationError::invalid(
            "EnableIPv6",
            format!("the subnet {subnet} requires IPv6: add `--ipv6`"),
        ));
    }
    Ok((ipv4, ipv6))
}

/// The subnets of the mesh and of all networks.
fn taken_by_cluster(state: &State, cluster: &Cluster) -> Vec<UsedRange> {
    let of = |net, holder| UsedRange { net, holder, is_doubtful: false };
    let mesh = || "the mesh between the nodes".to_owned();
    let mut all = vec![
        of(cluster.spec.mesh_pool.into(), mesh()),
        of(mesh::subnet(cluster.id, 0).into(), mesh()),
    ];
    for network in state.networks() {
        let subnets = &network.subnets;
        let nets = [Some(subnets.ipv4.into()), subnets.ipv6.map(IpNet::from)];
        all.extend(
            nets.into_iter()
                .flatten()
                .map(|net| of(net, format!("network `{}`", network.spec.name))),
        );
    }
    all
}

/// Returns the local networks of a node's machine. A worker's report is trusted for at most half of
/// the pools, smallest networks first, so that a worker can't exhaust the pools.
fn taken_by_host(node: &Node, cluster: &Cluster) -> Vec<UsedRange> {
    let local = node.description.iter().flat_map(|it| &it.local_networks);
    // A default route is not one of the node's own networks.
    let local = local.filter(|net| net.prefix_len() > 0).take(MACHINE_NETWORKS_MAX);
    let mut local: Vec<IpNet> = local.copied().collect();
    local.sort_by_key(|net| std::cmp::Reverse(net.prefix_len()));
    let pools = &cluster.spec.address_pools;
    let size = cluster.spec.subnet_prefix_len;
    let subnets_in = |prefix_len: u8| 1_u64 << size.saturating_sub(prefix_len).min(32);
    let capacity: u64 = pools.iter().map(|pool| subnets_in(pool.prefix_len())).sum();
    let holder = format!("a host network of node `{}`", node.display_name());
    let is_worker = role_now(node) == NodeRole::Worker;
    let mut all = Vec::new();
    let mut blocked = 0;
    for net in local {
        let met = pools.iter().filter(|pool| overlap(net, (**pool).into()));
        let more: u64 = met.map(|pool| subnets_in(pool.prefix_len().max(net.prefix_len()))).sum();
        blocked += more;
        // The cluster's IPv6 prefix is random, so no real network lies in it.
        let is_too_much = (more > 0 && blocked > capacity.div_ceil(2))
            || overlap(net, mesh::cluster_prefix(cluster.id).into());
        all.push(UsedRange { net, holder: holder.clone(), is_doubtful: is_worker && is_too_much });
    }
    // Even if a worker's report is not trusted, the subnet around its address as seen by the leader
    // stays unallocated, or the node would be cut off.
    let seen =
        node.status.addr.parse::<IpAddr>().ok().filter(|_| all.iter().any(|it| it.is_doubtful));
    all.extend(seen.map(|ip| UsedRange { net: ip.into(), holder, is_doubtful: false }));
    all
}

fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

fn refuse_overlap(taken: &[UsedRange], subnet: IpNet) -> Result<(), AllocationError> {
    match taken.iter().find(|taken| !taken.is_doubtful && overlap(taken.net, subnet)) {
        Some(taken) => {
            Err(AllocationError::Overlap { subnet, other: taken.net, holder: taken.holder.clone() })
        }
        None => Ok(()),
    }
}

fn first_host(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits() | 1)
}

fn user_ipv4(
    subnet: Ipv4Net,
    requested: &IpamConfig,
) -> Result<(Ipv4Net, Ipv4Addr, Ipv4Net), AllocationError> {
    let invalid = |field: &str, problem: String| {
        AllocationError::invalid(format!("IPAM.Config.{field}"), problem)
    };
    if !IPV4_PREFIX_LEN.contains(&subnet.prefix_len()) {
        let first = IPV4_PREFIX_LEN.start();
        let last = IPV4_PREFIX_LEN.end();
        return Err(invalid(
            "Subnet",
            format!("{subnet}: prefixes from /{first} to /{last} are allowed"),
        ));
    }
    let unusable = UNUSABLE.iter().find(|(net, _)| overlap((*net).into(), subnet.into()));
    if let Some((net, name)) = unusable {
        return Err(invalid("Subnet", format!("{subnet} meets {net} ({name})")));
    }
    let gateway = match requested.gateway {
        None => first_host(subnet),
        Some(IpAddr::V4(gateway)) if is_host(subnet, gateway) => gateway,
        Some(gateway) => {
            return Err(invalid(
                "Gateway",
                format!("{gateway} is not a usable host address in {subnet}"),
            ));
        }
    };
    let range = match requested.ip_range {
        None => subnet,
        Some(IpNet::V4(range)) if subnet.contains(&range) => range.trunc(),
        Some(range) => {
            return Err(invalid("IPRange", format!("{range} is not within {subnet}")));
        }
    };
    let usable = range.hosts().any(|host| is_host(subnet, host) && host != gateway);
    if !usable {
        return Err(invalid("IPRange", format!("{range} has no usable addresses for containers")));
    }
    Ok((subnet, gateway, range))
}

fn is_host(subnet: Ipv4Net, address: Ipv4Addr) -> bool {
    subnet.contains(&address) && address != subnet.network() && address != subnet.broadcast()
}

/// Validates the requested IPv6 subnet, into which every IPv4 address must map, and returns the
/// requested gateway.
fn user_ipv6(
    ipv4: Ipv4Net,
    subnet: Ipv6Net,
    requested: &IpamConfig,
) -> Result<Option<Ipv6Addr>, AllocationError> {
    let longest = 96 + ipv4.prefix_len();
    let problem = if subnet.prefix_len() > longest {
        Some(format!(
            "{subnet} is smaller than {ipv4}: every IPv4 address must map into it, so use \
             /{longest} or shorter"
        ))
    } else if subnet.addr().is_multicast()
        || subnet.addr().is_unicast_link_local()
        || subnet.prefix_len() < 16
    {
        Some(format!("{subnet} is not a usable host range: use one such as fd00:1::/64"))
    } else {
        None
    };
    if let Some(problem) = problem {
        return Err(AllocationError::invalid("IPAM.Config.Subnet", problem));
    }
    if let Some(range) = requested.ip_range {
        return Err(AllocationError::invalid(
            "IPAM.Config.IPRange",
            format!(
                "{range}: an IPv6 address is derived from the IPv4 address of the same \
                 container: leave it out"
            ),
        ));
    }
    match requested.gateway {
        None => Ok(None),
        Some(IpAddr::V6(gateway)) if subnet.contains(&gateway) && gateway != subnet.network() => {
            Ok(Some(gateway))
        }
        Some(gateway) => Err(AllocationError::invalid(
            "IPAM.Config.Gateway",
            format!("{gateway} is not a usable host address in {subnet}"),
        )),
    }
}

/// Returns the first subnet of the pools that overlaps nothing.
fn from_pools(
    state: &State,
    spec: &ClusterSpec,
    ingress: bool,
    taken: &[UsedRange],
) -> Result<Ipv4Net, AllocationError> {
    for pool in &spec.address_pools {
        // In user-defined pools, every subnet has the configured size, as in Docker.
        let prefix_len = if ingress && *pool == DEFAULT_ADDRESS_POOL {
            INGRESS_PREFIX_LEN.min(spec.subnet_prefix_len)
        } else {
            spec.subnet_prefix_len
        };
        if let Some(subnet) = first_free(*pool, prefix_len, taken) {
            return Ok(subnet);
        }
    }
    let pools: Vec<String> = spec.address_pools.iter().map(ToString::to_string).collect();
    Err(AllocationError::NoSubnet {
        pools: pools.join(", "),
        prefix_len: spec.subnet_prefix_len,
        networks: state.networks().count(),
    })
}

fn first_free(pool: Ipv4Net, prefix_len: u8, taken: &[UsedRange]) -> Option<Ipv4Net> {
    let mut stretches: Vec<(u32, u32)> = taken
        .iter()
        .filter_map(|taken| match taken.net {
            IpNet::V4(net) => Some((net.network().to_bits(), net.broadcast().to_bits())),
            IpNet::V6(_) => None,
        })
        .collect();
    stretches.sort_unstable();
    super::blocks::lowest_free(pool.trunc(), prefix_len, stretches.into_iter())
}

fn free_ipv6(cluster: &Cluster, taken: &[UsedRange]) -> Result<Ipv6Net, AllocationError> {
    let prefix = IpNet::from(mesh::cluster_prefix(cluster.id));
    let taken = taken.iter().filter(|range| !range.is_doubtful && overlap(range.net, prefix));
    let taken: Vec<_> = taken.collect();
    (1..=u16::MAX)
        .map(|number| mesh::subnet(cluster.id, number))
        .find(|subnet| !taken.iter().any(|range| overlap(range.net, (*subnet).into())))
        .ok_or_else(|| AllocationError::NoIpv6Subnet {
            prefix: mesh::cluster_prefix(cluster.id).into(),
        })
}
