//! Size limits for a node's description.

use ipnet::IpNet;
use shoal_model::cluster::Trust;
use shoal_model::cluster::node::{DiskFiller, MACHINE_ADDRESSES_MAX, MACHINE_NETWORKS_MAX};
use shoal_model::network::WireGuardDescription;
use shoal_model::primitives::error::{is_printable, printable_bytes};
use shoal_model::primitives::resources::{
    GENERIC_RESOURCES_MAX, GenericResource, GenericResources, is_generic_kind,
};
use shoal_model::volume::{VolumePlugin, VolumeSupport};
use shoal_model::{Labels, NodeDescription, Resources};
use shoal_store::State;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Maximum length of a host name in bytes, as in DNS.
pub(super) const NODE_HOSTNAME_BYTES_MAX: usize = 253;

/// Maximum length in bytes of an operating system, an architecture, a version or the name of a
/// generic resource.
const WORD_BYTES_MAX: usize = 256;

/// Maximum total bytes of engine labels. Each label is also charged [`LABEL_BYTES_MIN`].
const ENGINE_LABELS_BYTES_MAX: usize = 64 << 10;
const LABEL_BYTES_MIN: usize = 64;

/// Maximum number of volume plugins per node.
const VOLUME_PLUGINS_MAX: usize = 64;

/// Maximum number of unfinished moves per node.
const MOVES_MAX: usize = 16;

/// Maximum number of published ports that one node may report as used by other programs.
const TAKEN_PORTS_MAX: usize = 256;

/// Maximum length of a project name in bytes.
const PROJECT_BYTES_MAX: usize = 63;

/// Maximum size of a root certificate in bytes.
const ROOT_BYTES_MAX: usize = 32 << 10;

/// The maximum amount of any resource: a million CPUs, or 1 PiB. The sum over thousands of nodes
/// still fits in 64 bits.
const AMOUNT_MAX: i64 = 1 << 50;

/// Returns the description without its invalid parts, which are listed in its `corrections`.
#[expect(clippy::too_many_lines, reason = "it names each field, so that a new one needs a bound")]
pub(super) fn bounded(reported: NodeDescription, state: &State) -> NodeDescription {
    let NodeDescription {
        hostname,
        os,
        architecture,
        resources,
        engine_version,
        engine_labels,
        feature_level_max,
        control_addr,
        bulk_addr,
        wireguard,
        local_networks,
        local_addresses,
        generic_resources,
        trust,
        data_path_addr,
        disk_shortage,
        is_short_of_memory,
        is_shutting_down,
        corrections: _,
        volumes,
        boot,
        moved_at,
        is_ipv6_only,
        unfinished_moves,
        disk_fillers,
        taken_ports,
    } = reported;
    let mut notes = Corrections::default();
    let is_usable = |addr: &SocketAddr| is_of_machine(state, addr.ip());
    let named_fillers = disk_fillers.into_iter().take(DiskFiller::NAMED_MAX);
    let mut description = NodeDescription {
        hostname: notes.fix("host name", &hostname, |it| plain_hostname(it)),
        os: notes.fix("operating system", &os, |it| printable_bytes(it, WORD_BYTES_MAX)),
        architecture: notes
            .fix("architecture", &architecture, |it| printable_bytes(it, WORD_BYTES_MAX)),
        resources: notes.fix("CPUs and memory", &resources, |it| amounts(*it)),
        engine_version: notes
            .fix("version", &engine_version, |it| printable_bytes(it, WORD_BYTES_MAX)),
        engine_labels: notes.fix("engine labels", &engine_labels, labels),
        // The level needs no bound, because it is only compared: a node with too low a level is
        // refused, and the cluster uses the lowest level of its nodes.
        feature_level_max,
        control_addr: notes.fix("advertised address", &control_addr, |it| it.filter(is_usable)),
        bulk_addr: notes.fix("bulk address", &bulk_addr, |it| it.filter(is_usable)),
        wireguard: wireguard.map(keys),
        local_networks: notes.fix("host networks", &without_halves(local_networks), |all| {
            all.iter().map(IpNet::trunc).take(MACHINE_NETWORKS_MAX).collect()
        }),
        local_addresses: notes.fix("host addresses", &local_addresses, |all| {
            let first = all.iter().copied().take(MACHINE_ADDRESSES_MAX);
            first.filter(|ip| is_of_machine(state, *ip) && !is_of_container(state, *ip)).collect()
        }),
        generic_resources: notes.fix("generic resources", &generic_resources, generic),
        trust: notes.fix("root certificates", &trust, |it| it.as_ref().map(roots)),
        data_path_addr: notes.fix("data path address", &data_path_addr, |it| {
            it.filter(|ip| is_of_machine(state, *ip))
        }),
        disk_shortage,
        is_short_of_memory,
        is_shutting_down,
        corrections: Vec::new(),
        volumes: notes.fix("volume plugins", &volumes, volume_support),
        boot,
        moved_at,
        is_ipv6_only,
        disk_fillers: named_fillers.map(bounded_filler).collect(),
        taken_ports: taken_ports.into_iter().take(TAKEN_PORTS_MAX).collect(),
        unfinished_moves: notes.fix("moves from Docker", &unfinished_moves, |all| {
            all.iter().filter(|name| is_project_name(name)).take(MOVES_MAX).cloned().collect()
        }),
    };
    description.corrections.extend(notes.into_text());
    description
}

fn bounded_filler(filler: DiskFiller) -> DiskFiller {
    let plain = filler.name.chars().filter(|it| it.is_ascii_alphanumeric() || "-_.".contains(*it));
    DiskFiller { name: plain.take(WORD_BYTES_MAX).collect(), ..filler }
}

/// Whether a reported project name is short and plain enough to be one word of a command that the
/// user is told to run.
fn is_project_name(name: &str) -> bool {
    name.len() <= PROJECT_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
}

/// The names of the fields that were changed.
#[derive(Default)]
struct Corrections(Vec<&'static str>);

impl Corrections {
    fn fix<T: PartialEq>(&mut self, field: &'static str, value: &T, rule: impl Fn(&T) -> T) -> T {
        let kept = rule(value);
        if kept != *value {
            self.0.push(field);
        }
        kept
    }

    fn into_text(self) -> Option<String> {
        (!self.0.is_empty()).then(|| {
            format!(
                "parts of its report are too large or invalid, and were left out ({}): check the \
                 machine and the settings of its daemon against docs/reference/limits.md",
                self.0.join(", ")
            )
        })
    }
}

/// Keeps only ASCII, because a letter from another script can look like a Latin letter, or become
/// one when lowercased.
fn plain_hostname(name: &str) -> String {
    let plain = |it: char| if it.is_ascii_graphic() || it == ' ' { it } else { '-' };
    let name: String = name.chars().take(NODE_HOSTNAME_BYTES_MAX).map(plain).collect();
    name.trim().to_owned()
}

fn amounts(Resources { nano_cpus, memory_bytes }: Resources) -> Resources {
    Resources {
        nano_cpus: nano_cpus.clamp(0, AMOUNT_MAX),
        memory_bytes: memory_bytes.clamp(0, AMOUNT_MAX),
    }
}

/// Limits the size of the labels. A label that does not fit is skipped and the others are kept,
/// because constraints depend on them.
fn labels(all: &Labels) -> Labels {
    let mut capacity = ENGINE_LABELS_BYTES_MAX;
    let fits = |(key, value): &(&String, &String)| {
        let left = capacity.checked_sub(LABEL_BYTES_MIN + key.len() + value.len());
        let left = left.filter(|_| is_printable(key, capacity));
        left.inspect(|left| capacity = *left).is_some()
    };
    let kept = all.iter().filter(fits);
    kept.map(|(key, value)| (key.clone(), printable_bytes(value, value.len()))).collect()
}

fn generic(all: &GenericResources) -> GenericResources {
    let mut kept = GenericResources::new();
    let mut capacity = GENERIC_RESOURCES_MAX;
    for (kind, resource) in all.iter().filter(|(kind, _)| is_generic_kind(kind)) {
        if capacity == 0 {
            break;
        }
        let (resource, entries) = match resource {
            GenericResource::Discrete(count) => {
                (GenericResource::Discrete(AMOUNT_MAX.unsigned_abs().min(*count)), 1)
            }
            GenericResource::Named(names) => {
                let names = names.iter().filter(|name| is_printable(name, WORD_BYTES_MAX));
                let names = names.take(capacity);
                (GenericResource::Named(names.clone().cloned().collect()), names.count().max(1))
            }
        };
        capacity -= entries;
        kept.insert(kind.clone(), resource);
    }
    kept
}

/// Limits the list of volume plugins. The report about btrfs and installed programs is accepted as
/// is: it only decides whether the node is offered data, and placement constraints still apply.
fn volume_support(VolumeSupport { btrfs, plugins, programs }: &VolumeSupport) -> VolumeSupport {
    let is_plain =
        |VolumePlugin { name, is_global: _ }: &&VolumePlugin| is_printable(name, WORD_BYTES_MAX);
    let plugins = plugins.iter().filter(is_plain).take(VOLUME_PLUGINS_MAX).cloned().collect();
    VolumeSupport { btrfs: *btrfs, plugins, programs: *programs }
}

/// Replaces oversized root certificates with empty ones, which count as outdated like any other
/// wrong root.
fn roots(trust: &Trust) -> Trust {
    let Trust { root_der, other_root_der } = trust;
    let fits = other_root_der.iter().chain([root_der]).all(|der| der.len() <= ROOT_BYTES_MAX);
    if fits { trust.clone() } else { Trust::default() }
}

/// Drops the next WireGuard key if it equals the current one. Whether a key belongs to another node
/// is checked when the description is stored, and the network feed decides where the reported port
/// is used.
fn keys(reported: WireGuardDescription) -> WireGuardDescription {
    let WireGuardDescription { public_key, next_key, port, backend } = reported;
    let next_key = next_key.filter(|key| *key != public_key);
    WireGuardDescription { public_key, next_key, port, backend }
}

/// Removes ranges such as 0.0.0.0/1 and 128.0.0.0/1, into which VPN clients split the default
/// route. They are not networks of the machine, and need no warning.
fn without_halves(mut networks: Vec<IpNet>) -> Vec<IpNet> {
    networks.retain(|net| net.prefix_len() >= 8);
    networks
}

/// Whether the address is valid for a machine outside the mesh. A link-local IPv6 address is not,
/// because it refers to a different machine on each link. Nor is an IPv4-mapped IPv6 address,
/// because it would never compare equal to its IPv4 form.
fn is_of_machine(state: &State, ip: IpAddr) -> bool {
    let is_ambiguous =
        matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some());
    !is_ambiguous
        && !ip.is_multicast()
        && ip != Ipv4Addr::BROADCAST
        && state.mesh_holder(ip).is_none()
}

fn is_of_container(state: &State, ip: IpAddr) -> bool {
    state.networks().any(|network| network.subnets.contains(ip))
}
