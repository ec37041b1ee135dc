//! Asks the user before a deployment makes an empty volume although a node has data for it.

use super::files::Loaded;
use super::objects::warn;
use crate::args::stack::DeployArgs;
use crate::client::Client;
use crate::commands::prune::confirm;
use crate::error::{CliError, Result};
use shoal_model::error::escaped;
use shoal_model::project_files::PATH_LABEL;
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::v1::from_docker::{
    DataKind, EXISTING_DATA, ExistingData, UnadoptedData, WantedVolume, WantedVolumes,
};
use std::io::IsTerminal as _;

/// The check of an ordinary deployment.
pub(super) async fn check(client: &Client, args: &DeployArgs, loaded: &Loaded) -> Result<()> {
    if args.from_docker || args.wait.ignore_existing_data {
        return Ok(());
    }
    let ExistingData { found, silent_nodes } = find(client, loaded).await?;
    if !silent_nodes.is_empty() {
        let nodes = silent_nodes.join(", ");
        warn(format!("it is not known whether there is data for the new volumes on {nodes}"));
    }
    ask(args, &Vec::from_iter(found.iter().map(describe)))
}

pub(super) async fn find(client: &Client, loaded: &Loaded) -> Result<ExistingData> {
    let mut mounts = Vec::new();
    for service in &loaded.stack.services {
        let all = service.spec.task_template.container_spec.mounts.iter();
        for mount in all.filter(|mount| is_plain_volume(mount) && !mount.source.contains("{{")) {
            let relative = mount.volume_options.labels.get(PATH_LABEL);
            let path = relative.map(|path| shoal_tree::normal(&loaded.folder.join(path)));
            mounts.push(WantedVolume {
                name: mount.source.clone(),
                service: service.name.clone(),
                target: mount.target.clone(),
                path: path.map(|path| path.display().to_string()),
            });
        }
    }
    if mounts.is_empty() {
        return Ok(ExistingData::default());
    }
    let call = client.v1(&EXISTING_DATA, &[&loaded.stack.name]).body(&WantedVolumes { mounts });
    match call.send().await {
        // A daemon before 0.3.0 lacks the route.
        Err(error) if error.is_not_found() => Ok(ExistingData::default()),
        answer => answer,
    }
}

/// Whether it is a named volume whose data is in its node's data root.
pub(super) fn is_plain_volume(mount: &Mount) -> bool {
    let driver = &mount.volume_options.driver_config;
    mount.kind == Some(MountType::Volume)
        && !mount.source.is_empty()
        && matches!(driver.name.as_str(), "" | "local")
        && !driver.options.contains_key("device")
}

pub(super) fn describe(data: &UnadoptedData) -> String {
    let UnadoptedData { volume, node, kind, path, in_use } = data;
    let adopt = format!("shoal volume adopt {volume} --node {node}");
    let what = match (kind, path) {
        (DataKind::Folder, _) if *in_use => {
            "Docker runs on its data. To move in with it, add --from-docker".to_owned()
        }
        (DataKind::Folder, Some(path)) => {
            format!("{path} has data. To take a copy, run `{adopt} --from {path}`")
        }
        (DataKind::Folder, None) => "Docker has data for it, which an admin can adopt".to_owned(),
        (DataKind::Volume | DataKind::StampedVolume, _) => {
            format!("a local volume of that name has data. To use it, run `{adopt}`")
        }
    };
    format!("volume `{volume}`, on node `{node}`: {what}")
}

/// Goes on only with the user's word if there is data that the stack would lack.
pub(super) fn ask(args: &DeployArgs, lacking: &[String]) -> Result<()> {
    if lacking.is_empty() {
        return Ok(());
    }
    let lines: String = lacking.iter().map(|line| format!("\n  {}", escaped(line))).collect();
    let text = format!("the stack would start without data that exists:{lines}");
    if args.wait.ignore_existing_data {
        warn(text);
        return Ok(());
    }
    if args.wait.plan || !std::io::stdin().is_terminal() {
        return Err(CliError::Refused(format!(
            "{text}\nNothing was changed. To start without it, add --ignore-existing-data."
        )));
    }
    warn(text);
    if confirm()? { Ok(()) } else { Err(CliError::refused("nothing was changed")) }
}
