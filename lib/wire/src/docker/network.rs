//! Networks, and the endpoints of containers in them. Addresses and subnets are text; empty means
//! none.

use super::value::Labels;
use crate::define::objects;
use std::collections::BTreeMap;

objects! {
    /// The body of `POST /networks/create`.
    pub struct NetworkCreate { name: String } omitempty {
        driver: String,
        /// `local` or `swarm`. If empty, the driver's default scope is used.
        scope: String,
        #[serde(rename = "EnableIPv4")]
        enable_ipv4: Option<bool>,
        #[serde(rename = "EnableIPv6")]
        enable_ipv6: Option<bool>,
        #[serde(rename = "IPAM")]
        ipam: Ipam,
        internal: bool,
        attachable: bool,
        ingress: bool,
        config_only: bool,
        config_from: ConfigReference,
        options: Labels,
        labels: Labels,
        /// Ignored, because names are always unique.
        check_duplicate: bool,
    }

    /// The answer to [`NetworkCreate`].
    pub struct NetworkCreated { id: String, warning: String }

    /// How the addresses of a network are allocated.
    pub struct Ipam { driver: String, options: Option<Labels>, config: Vec<IpamConfig> }

    /// One subnet of a network.
    pub struct IpamConfig {} omitempty {
        subnet: String,
        #[serde(rename = "IPRange")]
        ip_range: String,
        gateway: String,
        auxiliary_addresses: Labels,
    }

    /// The configuration-only network that another one takes its settings from.
    pub struct ConfigReference { network: String }

    /// A network, in a list or inspected.
    pub struct Network {
        name: String,
        id: String,
        created: String,
        scope: String,
        driver: String,
        #[serde(rename = "EnableIPv4")]
        enable_ipv4: bool,
        #[serde(rename = "EnableIPv6")]
        enable_ipv6: bool,
        #[serde(rename = "IPAM")]
        ipam: Ipam,
        internal: bool,
        attachable: bool,
        ingress: bool,
        config_from: ConfigReference,
        config_only: bool,
        /// This node's containers in it, by id.
        containers: Option<BTreeMap<String, NetworkContainer>>,
        options: Labels,
        labels: Labels,
    } omitempty {
        peers: Option<Vec<Peer>>,
        /// The services in the network, by name; only with `verbose`. Containers without a service
        /// are listed under the empty name.
        services: Option<BTreeMap<String, NetworkService>>,
        /// Present since API 1.52.
        status: Option<NetworkStatus>,
    }

    /// A container in a [`Network`]. The addresses include their prefix lengths.
    pub struct NetworkContainer {
        name: String,
        #[serde(rename = "EndpointID")]
        endpoint_id: String,
        mac_address: String,
        #[serde(rename = "IPv4Address")]
        ipv4_address: String,
        #[serde(rename = "IPv6Address")]
        ipv6_address: String,
    }

    /// A node that has addresses in an overlay network.
    pub struct Peer {
        name: String,
        #[serde(rename = "IP")]
        ip: String,
    } omitempty {
        /// Shoal's addition, with `verbose`: the blocks of addresses that the node leases.
        blocks: Option<Vec<String>>,
    }

    /// A service in a [`Network`].
    pub struct NetworkService {
        #[serde(rename = "VIP")]
        vip: String,
        ports: Vec<String>,
        #[serde(rename = "LocalLBIndex")]
        local_lb_index: i64,
        tasks: Vec<NetworkTask>,
    }

    /// A task of a [`NetworkService`].
    pub struct NetworkTask {
        name: String,
        #[serde(rename = "EndpointID")]
        endpoint_id: String,
        #[serde(rename = "EndpointIP")]
        endpoint_ip: String,
        info: Labels,
    }

    /// How full the subnets of a network are.
    pub struct NetworkStatus {
        #[serde(rename = "IPAM")]
        ipam: IpamStatus,
    }

    /// The usage of each subnet.
    pub struct IpamStatus { subnets: BTreeMap<String, SubnetStatus> }

    /// Counts of addresses in one subnet.
    pub struct SubnetStatus {
        #[serde(rename = "IPsInUse")]
        in_use: u64,
        #[serde(rename = "DynamicIPsAvailable")]
        available: u64,
    }

    /// A container's endpoint in one network: the requested settings, followed by the assigned
    /// values.
    pub struct EndpointSettings {
        #[serde(rename = "IPAMConfig")]
        ipam_config: Option<EndpointIpam>,
        links: Option<Vec<String>>,
        aliases: Option<Vec<String>>,
        mac_address: String,
        driver_opts: Option<Labels>,
        gw_priority: i64,
        #[serde(rename = "NetworkID")]
        network_id: String,
        #[serde(rename = "EndpointID")]
        endpoint_id: String,
        gateway: String,
        #[serde(rename = "IPAddress")]
        ip_address: String,
        #[serde(rename = "IPPrefixLen")]
        ip_prefix_len: u8,
        #[serde(rename = "IPv6Gateway")]
        ipv6_gateway: String,
        #[serde(rename = "GlobalIPv6Address")]
        global_ipv6_address: String,
        #[serde(rename = "GlobalIPv6PrefixLen")]
        global_ipv6_prefix_len: u8,
        #[serde(rename = "DNSNames")]
        dns_names: Option<Vec<String>>,
    }

    /// The fixed addresses that a container requests in a network.
    pub struct EndpointIpam {} omitempty {
        #[serde(rename = "IPv4Address")]
        ipv4_address: String,
        #[serde(rename = "IPv6Address")]
        ipv6_address: String,
        #[serde(rename = "LinkLocalIPs")]
        link_local_ips: Vec<String>,
    }

    /// The body of `POST /networks/{id}/connect`.
    pub struct NetworkConnect { container: String, endpoint_config: EndpointSettings }

    /// The body of `POST /networks/{id}/disconnect`.
    pub struct NetworkDisconnect { container: String, force: bool }
}
