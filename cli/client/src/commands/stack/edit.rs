//! Deploys a Compose file that was edited in the dashboard. The web page has no access to this
//! machine's files, environment variables or credentials.

use super::{deploy, files, images, objects, versions, watch};
use crate::args::stack::Resolve;
use crate::client::Client;
use crate::commands::env;
use crate::error::Result;
use crate::masking::Mask;
use serde::Deserialize;
use shoal_compose::Stack;
use shoal_wire::docker::service as docker;
use shoal_wire::v1::stack::{
    DEPLOY, DeployOptions, DeployRequest, Deployed, DeploymentState, Release, StackBasis,
    StackVersion,
};
use std::collections::BTreeSet;

/// A new version of a stack, as the page sends it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct Edit {
    file: String,
    /// The stack's newest deployment when the editing began, or empty for a new stack.
    follows: String,
    #[serde(default)]
    options: DeployOptions,
    #[serde(default)]
    restore: Option<Vec<String>>,
}

/// Commits the version, or only plans it. For a large file it blocks its thread for seconds.
pub(crate) async fn deploy_edit(client: &Client, name: &str, edit: Edit) -> Result<Deployed> {
    objects::check_name(name)?;
    let Edit { file, follows, options, restore } = edit;
    let (basis, stored) = tokio::try_join!(files::basis(client, name), env::stored(client, name))?;
    let (mut stack, file, taken) = shoal_compose::edited(&file, name, &basis, &stored)?;
    let mask = Mask::new(name, &stored, &taken.request.fillings);
    deploy::check_prune(&stack, &options)?;
    leave_out_unwritten(client, &mut stack).await?;
    let present: Vec<docker::Service> = client.get(&["services"]).json().await?;
    let warnings = std::mem::take(&mut stack.warnings);
    let earlier = match follows.as_str() {
        "" => Vec::new(),
        _ => watch::status(client, name).await.map(|status| status.versions).unwrap_or_default(),
    };
    let known = stored_warnings(client, name, &basis, earlier.last()).await.unwrap_or_default();
    let release = release_after(&earlier);
    // Only changed image names are resolved again, because whoever edits one line does not expect a
    // newer image in every other service.
    let services = &mut stack.services;
    let built = images::Built::default();
    images::pin_all(client, Resolve::Changed, services, &present, &built, |_| None).await?;
    let request = DeployRequest {
        follows,
        file,
        options,
        release,
        restore,
        variables: stored.available.then_some(taken.request),
        ..deploy::request(stack, false)?
    };
    let mut deployed: Deployed = client.v1(&DEPLOY, &[name]).body(&request).send().await?;
    for change in deployed.services.iter_mut().flat_map(|service| &mut service.changes) {
        *change = mask.change(change);
    }
    deploy::drop_repeated(&mut deployed.warnings, &warnings);
    deployed
        .warnings
        .splice(..0, warnings.into_iter().filter(|it| !known.contains(without_place(it))));
    Ok(deployed)
}

/// Nothing is built, so the release keeps the running commit as the source of its code, although
/// the Compose file no longer matches that commit.
fn release_after(earlier: &[StackVersion]) -> Release {
    let running = earlier.iter().rfind(|version| version.state == DeploymentState::Completed);
    let release = running.map(|version| version.release.clone()).unwrap_or_default();
    let message = "Edited in the dashboard".to_owned();
    Release { dirty: !release.commit.is_empty(), message, ..release }
}

/// Returns the warnings that the stack's stored file also produces, such as one for each `build`.
/// The user who edits the file has not caused them.
async fn stored_warnings(
    client: &Client,
    name: &str,
    basis: &StackBasis,
    stored: Option<&StackVersion>,
) -> Option<BTreeSet<String>> {
    let file = versions::content(client, name, stored?.version).await.ok()?.file;
    let (stack, _) = shoal_compose::standalone(&file, name, basis).ok()?;
    Some(stack.warnings.iter().map(|it| without_place(it).to_owned()).collect())
}

/// Strips the `FILE:LINE` from a warning, so that warnings still compare equal after an edit has
/// moved lines.
fn without_place(warning: &str) -> &str {
    warning.split_once(": ").map_or(warning, |(_place, text)| text)
}

/// Removes the secrets and configs that no service uses and that the cluster does not store. `stack
/// deploy` skips an unused secret whose file is missing, so the cluster has no data to keep for it.
async fn leave_out_unwritten(client: &Client, stack: &mut Stack) -> Result<()> {
    let mut wanted = BTreeSet::new();
    for kind in ["secrets", "configs"] {
        let stored = objects::of_stack(client, kind, &stack.name).await?;
        wanted.extend(stored.iter().map(|it| it.name().to_owned()));
    }
    for service in &stack.services {
        let container = &service.spec.task_template.container_spec;
        wanted.extend(container.secrets.iter().chain(&container.configs).map(|it| it.name.clone()));
        wanted.extend(service.spec.shoal.secret_env.values().cloned());
    }
    stack.secrets.retain(|secret| {
        wanted.contains(&secret.name) || secret.spec.as_ref().is_none_or(|spec| spec.data.is_some())
    });
    Ok(())
}
