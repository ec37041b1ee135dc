//! Networks, and containers in them.

use super::{Invalid, ensure, labels, list_bound, names, no_nul};
use shoal_model::network::{
    ALIAS_CHARS_MAX, AttachmentRequest, ENDPOINT_INTERFACE_NAME, INGRESS_NETWORK, InvalidSysctl,
    MTU_MAX, MTU_MIN, NetworkSpec, endpoint_sysctls, is_alias,
};
use shoal_model::spec::NodeNetwork;
use shoal_model::{Labels, ServiceSpec};
use std::collections::BTreeSet;

/// Names of networks that every engine has, or that mean something else where a network is named.
const RESERVED: [&str; 5] = ["bridge", "host", "none", "default", INGRESS_NETWORK];

/// Maximum number of networks of one container.
pub(crate) const NETWORKS_PER_CONTAINER_MAX: usize = 32;

/// Maximum number of aliases in one network.
const ALIASES_MAX: usize = 100;

/// Maximum length of a container's name.
const CONTAINER_NAME_CHARS_MAX: usize = 255;

/// Checks a network that a user requests. Its subnets are checked by the allocator.
///
/// # Errors
/// [`Invalid`] with the first field that is wrong.
pub fn network(spec: &NetworkSpec) -> Result<(), Invalid> {
    names::network_name(&spec.name)?;
    let is_ingress = spec.ingress && spec.name == INGRESS_NETWORK;
    ensure(is_ingress || !RESERVED.contains(&spec.name.as_str()), "Name", || {
        format!("`{}` is the name of a built-in network: choose another", spec.name)
    })?;
    labels("Labels", &spec.labels)?;
    labels("Options", &spec.options)?;
    ensure(!spec.ingress || !(spec.attachable || spec.internal), "Ingress", || {
        "an ingress network can't be attachable or internal".to_owned()
    })?;
    list_bound("IPAM.Config", &spec.ipam)?;
    if let Some(local) = &spec.local {
        list_bound("IPAM.Config", &local.pools)?;
        let is_bare = local.pools.is_empty() && local.options.is_empty();
        ensure(local.config_from.is_empty() || is_bare, "ConfigFrom", || {
            "the configuration network must be the only source of subnets and options".to_owned()
        })?;
    }
    if let Some(mtu) = spec.mtu {
        ensure((MTU_MIN..=MTU_MAX).contains(&mtu), "Options.mtu", || {
            format!("{mtu}: must be between {MTU_MIN} and {MTU_MAX} bytes")
        })?;
    }
    Ok(())
}

/// Checks the networks of a service's tasks.
pub(super) fn task_networks(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "TaskTemplate.Networks";
    let networks = &spec.task.networks;
    if let Some(own) = spec.task.node_network.map(NodeNetwork::as_str) {
        ensure(networks.is_empty() && spec.task.local_networks.is_empty(), FIELD, || {
            format!("a task in network `{own}` can't be in other networks")
        })?;
        ensure(!spec.endpoint.has_ingress_ports(), "EndpointSpec.Ports", || {
            format!("other nodes can't reach a task in network `{own}`: publish with `mode=host`")
        })?;
    }
    bound(FIELD, networks.len() + spec.task.local_networks.len())?;
    let mut seen = BTreeSet::new();
    for local in &spec.task.local_networks {
        ensure(seen.insert(local.network_id), FIELD, || {
            format!("network `{}` is specified twice", local.name)
        })?;
        aliases(&format!("{FIELD}.Aliases"), &local.aliases)?;
        labels(&format!("{FIELD}.DriverOpts"), &local.options)?;
    }
    for (place, attachment) in networks.iter().enumerate() {
        let field = format!("{FIELD}[{place}]");
        ensure(seen.insert(attachment.network_id), &format!("{field}.Target"), || {
            format!("network `{}` is specified twice", attachment.network_id)
        })?;
        aliases(&format!("{field}.Aliases"), &attachment.aliases)?;
        if let Some(options) = spec.task.network_options.get(&attachment.network_id) {
            driver_options(&format!("{field}.DriverOpts"), options)?;
        }
    }
    Ok(())
}

/// Checks the driver options of a network attachment. As in Docker, unknown options are accepted.
fn driver_options(field: &str, options: &Labels) -> Result<(), Invalid> {
    labels(field, options)?;
    ensure(!options.contains_key(ENDPOINT_INTERFACE_NAME), field, || {
        format!("`{ENDPOINT_INTERFACE_NAME}` is not supported in overlay networks")
    })?;
    endpoint_sysctls(options, "").map(drop).map_err(|InvalidSysctl { entry }| {
        let entry = entry.escape_debug();
        Invalid::new(
            field,
            format!("`{entry}`: expected a sysctl like net.ipv4.conf.IFNAME.KEY=VALUE"),
        )
    })
}

/// Validates a container's attachment request.
///
/// # Errors
/// [`Invalid`] with the first field that is wrong.
pub fn attachment(name: &str, attachments: &[AttachmentRequest]) -> Result<(), Invalid> {
    ensure(
        !name.is_empty() && name.len() <= CONTAINER_NAME_CHARS_MAX && !name.contains('\0'),
        "Name",
        || format!("`{}` is not a valid container name", name.escape_debug()),
    )?;
    ensure(!attachments.is_empty(), "NetworkingConfig", || {
        "at least one network is required".to_owned()
    })?;
    bound("NetworkingConfig", attachments.len())?;
    attachments.iter().try_for_each(|it| aliases("NetworkingConfig.Aliases", &it.aliases))
}

fn bound(field: &str, count: usize) -> Result<(), Invalid> {
    ensure(count <= NETWORKS_PER_CONTAINER_MAX, field, || {
        format!("{count} networks: at most {NETWORKS_PER_CONTAINER_MAX} are allowed")
    })
}

fn aliases(field: &str, aliases: &[String]) -> Result<(), Invalid> {
    ensure(aliases.len() <= ALIASES_MAX, field, || {
        format!("{} names: at most {ALIASES_MAX} are allowed", aliases.len())
    })?;
    for alias in aliases {
        no_nul(field, alias)?;
        ensure(is_alias(alias), field, || {
            format!(
                "`{}` is not a valid DNS name: use at most {ALIAS_CHARS_MAX} letters, digits, \
                 `-`, `_` and `.`",
                alias.escape_debug()
            )
        })?;
    }
    Ok(())
}
