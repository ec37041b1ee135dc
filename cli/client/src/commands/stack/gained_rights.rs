//! Keeps a deployer from using an admin's rights by way of a stored variable.
//!
//! Any deployer of a stack can set one, and nobody reviews that as a commit is reviewed. Only this
//! client knows which values it has taken from the cluster, so it asks before it sends them.

use super::objects::{self, Object, warn};
use super::rights;
use crate::client::Client;
use crate::commands::prune;
use crate::error::{CliError, Result};
use crate::masking;
use shoal_compose::Stack;
use shoal_wire::docker::mount::MountType;
use shoal_wire::docker::service::ServiceSpec;
use std::collections::BTreeSet;
use std::io::IsTerminal as _;

/// Asks an admin if stored `variables` have shaped a version that reaches further than the
/// services do now.
pub(super) async fn confirm(
    client: &Client,
    stack: &Stack,
    variables: &BTreeSet<String>,
    is_plan: bool,
) -> Result<()> {
    let Some(text) = warning(client, stack, variables).await? else { return Ok(()) };
    masking::lifted(|| warn(text));
    if is_plan || (std::io::stdin().is_terminal() && prune::confirm()?) {
        return Ok(());
    }
    Err(CliError::refused(
        "nothing was changed: check the values with `shoal env ls --show-values`, and then confirm \
         at a terminal, or give them in the environment or in `.env`",
    ))
}

/// What an admin has to confirm, if anything.
pub(super) async fn warning(
    client: &Client,
    stack: &Stack,
    variables: &BTreeSet<String>,
) -> Result<Option<String>> {
    let name = stack.name.as_str();
    if variables.is_empty() {
        return Ok(None);
    }
    let mut gained: BTreeSet<String> =
        stack.services.iter().flat_map(|service| reach(name, &service.spec)).collect();
    if gained.is_empty() || !client.is_admin().await? {
        return Ok(None);
    }
    let networks: Vec<Object> = client.get(&["networks"]).json().await?;
    for mut service in objects::services(client, name).await? {
        for attached in &mut service.spec.task_template.networks {
            if let Some(network) = networks.iter().find(|network| network.id == attached.target) {
                attached.target = network.name().to_owned();
            }
        }
        for line in reach(name, &service.spec) {
            gained.remove(&line);
        }
    }
    if gained.is_empty() {
        return Ok(None);
    }
    let names = Vec::from_iter(variables.iter().map(String::as_str)).join(", ");
    let lines = Vec::from_iter(gained).join("\n");
    Ok(Some(format!(
        "this version takes {names} from the cluster, where any deployer of the stack can set a \
         value, and it gains rights:\n{lines}"
    )))
}

/// One line for each right of a service, and for each object from outside of its stack.
fn reach(stack: &str, spec: &ServiceSpec) -> Vec<String> {
    let task = &spec.task_template;
    let container = &task.container_spec;
    let volumes = container.mounts.iter().filter(|mount| mount.kind == Some(MountType::Volume));
    let mut used: Vec<(&str, &String)> = volumes.map(|mount| ("volume", &mount.source)).collect();
    used.extend(task.networks.iter().map(|network| ("network", &network.target)));
    used.extend(container.secrets.iter().map(|secret| ("secret", &secret.name)));
    used.extend(spec.shoal.secret_env.values().map(|name| ("secret", name)));
    used.extend(container.configs.iter().map(|config| ("config", &config.name)));
    let own = format!("{stack}_");
    used.retain(|(_, name)| !name.is_empty() && !name.starts_with(&own));
    let mut lines = rights::of_service(spec.clone());
    lines.extend(used.into_iter().map(|(kind, name)| format!("uses the {kind} {name}")));
    lines.iter().map(|line| format!("  ! service {}: {line}", spec.name)).collect()
}
