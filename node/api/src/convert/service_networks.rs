//! Reads and writes the networks of a service.

use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use shoal_model::network::{LocalAttachment, NetworkAttachment, NetworkSpec};
use shoal_model::spec::NodeNetwork;
use shoal_model::{Labels, NetworkId, TaskSpec};
use shoal_wire::docker::task_spec::NetworkAttachmentConfig;

/// A service's reference to a network, before it is resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedNetwork {
    /// Name or id.
    pub(crate) target: String,
    /// The service's aliases in that network.
    pub(crate) aliases: Vec<String>,
    pub(crate) options: Labels,
}

pub(super) fn read(entry: NetworkAttachmentConfig, at: &BodyPath) -> ApiResult<NamedNetwork> {
    let NetworkAttachmentConfig { target, aliases, driver_opts: options } = entry;
    let none = "network none cannot be used with services: use an internal network";
    match target.as_str() {
        "" => Err(at.error("Target", "no network specified")),
        "none" => Err(at.error("Target", none)),
        _ => Ok(NamedNetwork { target, aliases, options }),
    }
}

pub(super) fn write(spec: &TaskSpec) -> Vec<NetworkAttachmentConfig> {
    let entry =
        |target: String, aliases: &[String], options: Option<&Labels>| NetworkAttachmentConfig {
            target,
            aliases: aliases.to_vec(),
            driver_opts: options.cloned().unwrap_or_default(),
        };
    if let Some(network) = spec.node_network {
        return vec![entry(network.as_str().to_owned(), &[], None)];
    }
    let overlays = spec.networks.iter().map(|network| {
        entry(
            network.network_id.to_string(),
            &network.aliases,
            spec.network_options.get(&network.network_id),
        )
    });
    let local = spec.local_networks.iter();
    overlays
        .chain(local.map(|network| {
            entry(network.network_id.to_string(), &network.aliases, Some(&network.options))
        }))
        .collect()
}

/// Resolves a task's network references and attaches it to those networks. Cluster networks are
/// looked up by id, then by name, then by id prefix.
pub(crate) fn resolve(
    named: Vec<NamedNetwork>,
    known: &[(NetworkId, NetworkSpec)],
    task: &mut TaskSpec,
) -> ApiResult<()> {
    for NamedNetwork { target, aliases, options } in named {
        if let Some(network) = NodeNetwork::named(&target) {
            if task.node_network.replace(network).is_some() {
                let reason = format!("a task in network `{target}` can't be in other networks");
                return Err(ApiError::field("TaskTemplate.Networks", reason));
            }
            continue;
        }
        let (network_id, spec) = find(&target, known)?;
        if let Some(definition) = spec.local.clone() {
            let name = spec.name.clone();
            task.local_networks.push(LocalAttachment {
                network_id,
                name,
                definition,
                aliases,
                options,
            });
            continue;
        }
        task.networks.push(NetworkAttachment { network_id, aliases });
        if !options.is_empty() {
            task.network_options.insert(network_id, options);
        }
    }
    Ok(())
}

fn find<'a>(
    text: &str,
    known: &'a [(NetworkId, NetworkSpec)],
) -> ApiResult<(NetworkId, &'a NetworkSpec)> {
    let whole = known
        .iter()
        .find(|(id, _)| id.to_string() == text)
        .or_else(|| known.iter().find(|(_, spec)| spec.name == text));
    if let Some((id, spec)) = whole {
        return Ok((*id, spec));
    }
    let mut begins = known.iter().filter(|(id, _)| id.to_string().starts_with(text));
    match (begins.next(), begins.next()) {
        (Some((id, spec)), None) => Ok((*id, spec)),
        (Some(_), Some(_)) => Err(ApiError::bad_request(format!(
            "network {text} is ambiguous: several ids begin with it"
        ))),
        (None, _) => Err(ApiError::not_found(format!("network {text} not found"))),
    }
}
